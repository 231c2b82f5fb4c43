package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// startTemptation is how long an old pod goes on stopping after something has asked for a new one. It is
// longer than the 2 s after which the leader wakes a function in place of a gateway.
const startTemptation = 4 * time.Second

// A startCause asks one instance of weir for a pod of a function at zero. It returns when the caller has its answer.
type startCause struct {
	name  string
	start func(t *testing.T, a *app, w instance, old pod) (answer func() error)
}

var startCauses = []startCause{
	{"request", func(t *testing.T, a *app, w instance, old pod) func() error {
		return inBackground(func() error { return callUntilOtherPod(w.url+a.path(), old) })
	}},
	{"connection", func(t *testing.T, a *app, _ instance, old pod) func() error {
		return inBackground(func() error { return callUntilOtherPod("http://"+a.service, old) })
	}},
	{"async", func(t *testing.T, a *app, _ instance, _ pod) func() error {
		load := a.sendAsync(t, 1)
		return func() error { load.expectAllSucceeded(t); return nil }
	}},
	{"weir-wake", func(t *testing.T, a *app, w instance, _ pod) func() error {
		return inBackground(func() error { return a.r.command(t.Context(), w, "wake", a.name) })
	}},
	{"weir-scale", func(t *testing.T, a *app, w instance, _ pod) func() error {
		return inBackground(func() error { return a.r.command(t.Context(), w, "scale", a.name, "1") })
	}},
	{"dependency", func(t *testing.T, a *app, w instance, _ pod) func() error {
		front := a.r.deploy(t, scaleToZero(a.name+"-front", map[string]string{"weir/depends-on": a.name}))
		return inBackground(func() error { return expectBody(t.Context(), w.url+front.path(), "hello") })
	}},
}

var startBySchedule = startCause{"schedule", func(t *testing.T, a *app, _ instance, _ pod) func() error {
	const ahead = 10 * time.Second // for weir to read the schedule
	at := time.Now().UTC().Add(ahead).Truncate(time.Minute).Add(time.Minute)
	a.annotate(t, fmt.Sprintf(`weir/schedule={"Default":{"WakeUp":[%q]}}`, at.Format("15:04")))
	time.Sleep(time.Until(at))
	return func() error { return nil }
}}

// Whatever asks for a pod while the last one stops, a workload with a persistent volume or with Recreate gets
// it only when that one has ended. A stateless workload does not wait.
func TestOneWriter(t *testing.T) {
	c := requireNode(t)
	r := &release{c: c, namespace: c.namespace(t, "one-writer")}
	t.Cleanup(func() { c.helm(t, "uninstall", "weir", "-n", r.namespace) })
	r.saveLogsOnFailure(t)
	r.nats(t)
	r.helm(t, "install", "services.enabled=true", "store.nats.url="+strings.Replace(r.service(t, "nats"), "http:", "nats:", 1),
		"store.nats.user="+natsUser, "store.nats.secret=nats", "store.nats.keys.password=password")

	type m = map[string]any
	mount := func(kind string, source m) func(m) {
		return func(d m) {
			podSpec(d)["volumes"] = []m{{"name": "data", kind: source}}
			container(d)["volumeMounts"] = []m{{"name": "data", "mountPath": "/data"}}
		}
	}
	claim := func(name string) func(m) {
		r.volume(t, name)
		r.manifest(t, fmt.Sprintf(`{"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": %q},
			"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}`, name))
		return mount("persistentVolumeClaim", m{"claimName": name})
	}
	recreate := func(d m) { d["spec"].(m)["strategy"] = m{"type": "Recreate"} }
	tests := map[string]func(*testing.T){}
	for name, tc := range map[string]struct {
		patch  func(m)
		causes []startCause
	}{
		"claim":     {claim("claim"), startCauses},
		"host-path": {mount("hostPath", m{"path": filepath.Join(c.dir, "volumes", r.namespace), "type": "DirectoryOrCreate"}), startCauses},
		"recreate":  {recreate, startCauses},
		// A schedule waits for a full minute, so it runs beside the other causes.
		"scheduled-claim":    {claim("scheduled-claim"), []startCause{startBySchedule}},
		"scheduled-recreate": {recreate, []startCause{startBySchedule}},
	} {
		tests[name] = func(t *testing.T) {
			startSlowStopper(t, r, name, tc.patch).forEach(t, tc.causes, testStartsAfterOldPod)
		}
	}
	tests["stateless"] = func(t *testing.T) {
		startSlowStopper(t, r, "stateless", func(m) {}).forEach(t, startCauses, testStartsBesideOldPod)
	}
	together(t, tests)
}

func testStartsAfterOldPod(t *testing.T, s *slowStopper, old pod, start func() (answer func() error)) {
	s.expectOnePodAtATime(t)
	answer := start()
	time.Sleep(startTemptation)
	s.letEnd(t)
	if err := answer(); err != nil {
		t.Error(err)
	}
	s.successor(t, old)
}

func testStartsBesideOldPod(t *testing.T, s *slowStopper, old pod, start func() (answer func() error)) {
	if err := start()(); err != nil {
		t.Error(err)
	}
	s.successor(t, old)
	s.letEnd(t)
}

// A slowStopper is an injected app whose pods stop only when the test lets them: their preStop hook is a
// request to the test.
type slowStopper struct {
	*app
	end chan struct{}
}

func startSlowStopper(t *testing.T, r *release, name string, patch func(deployment map[string]any)) *slowStopper {
	t.Helper()
	s := &slowStopper{end: make(chan struct{})}
	node := r.c.k(t, "get", "nodes", "-o", `jsonpath={.items[0].status.addresses[?(@.type=="InternalIP")].address}`)
	listener, err := net.Listen("tcp", net.JoinHostPort(node, "0"))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		select {
		case <-s.end:
		case <-r.Context().Done():
		}
	})}
	go server.Serve(listener)
	t.Cleanup(func() { server.Close() })

	spec := scaleToZero(name, nil)
	spec.Image, spec.Grace = "echo-plain", 2*int(waitTimeout.Seconds())
	spec.Patch = func(d map[string]any) {
		type m = map[string]any
		container(d)["readinessProbe"] = m{"httpGet": m{"path": "/ready", "port": 8080}, "periodSeconds": 1, "timeoutSeconds": 5}
		container(d)["lifecycle"] = m{"preStop": m{"httpGet": m{"host": node, "port": listener.Addr().(*net.TCPAddr).Port}}}
		patch(d)
	}
	s.app = &app{function: r.deploy(t, spec), program: plainEcho, service: strings.TrimPrefix(r.service(t, name), "http://")}
	t.Cleanup(func() { s.saveOnFailure(t) })
	s.inject(t)
	s.scale(t, 1)
	s.onlyPod(t)
	s.waitForSlice(t)
	return s
}

// letEnd ends the hook of the pod that stops.
func (s *slowStopper) letEnd(t *testing.T) {
	t.Helper()
	select {
	case s.end <- struct{}{}:
	case <-time.After(waitTimeout):
		t.Fatal("no pod waits in its hook")
	}
}

// forEach runs a subtest for each cause, which begins at zero replicas, while the old pod stops and gets no calls.
// The causes go to the instances of weir in turn.
func (s *slowStopper) forEach(t *testing.T, causes []startCause, test func(*testing.T, *slowStopper, pod, func() func() error)) {
	for i, cause := range causes {
		t.Run(cause.name, func(t *testing.T) {
			old := s.onlyPod(t)
			s.waitForReplicas(t, 1)
			s.scale(t, 0)
			eventually(t, old.Metadata.Name+" is not ready", func() error { return s.readiness(old.Metadata.Name, false) })
			s.waitForReplicas(t, 0)
			w := s.r.instances(t, 2)[i%2]
			test(t, s, old, func() func() error { return cause.start(t, s.app, w, old) })
			s.waitUntilGone(t, old)
		})
	}
}

// inBackground starts a call, and returns a function that waits for its result.
func inBackground(call func() error) (wait func() error) {
	done := make(chan error, 1)
	go func() { done <- call() }()
	return func() error { return <-done }
}

// callUntilOtherPod repeats a request as long as the old pod answers it.
func callUntilOtherPod(url string, old pod) error {
	for ; ; time.Sleep(100 * time.Millisecond) {
		resp, text, err := tryDo(http.MethodGet, url, nil)
		if _, err := textOf(resp, text, err); err != nil || resp.Header.Get("X-Pod") != old.Metadata.Name {
			return err
		}
	}
}

// command runs a command of weir's command line against an instance.
func (r *release) command(ctx context.Context, w instance, args ...string) error {
	_, err := r.commandOutput(ctx, w, args...)
	return err
}

func (r *release) commandOutput(ctx context.Context, w instance, args ...string) (string, error) {
	cmd := r.weirCommand(ctx, w.url, args...)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w: %s", cmd, err, out)
	}
	return string(out), err
}

// successor waits until another pod than old is ready.
func (f *function) successor(t *testing.T, old pod) (next pod) {
	t.Helper()
	eventually(t, "a new pod of "+f.name+" is ready", func() error {
		pods, err := f.pods()
		for _, next = range pods {
			if next.Metadata.UID != old.Metadata.UID && next.Metadata.DeletionTimestamp == nil && next.ready() {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("%+v", pods))
	})
	return next
}

func (f *function) waitUntilGone(t *testing.T, old pod) {
	t.Helper()
	eventually(t, old.Metadata.Name+" is gone", func() error {
		pods, err := f.pods()
		if slices.ContainsFunc(pods, func(p pod) bool { return p.Metadata.UID == old.Metadata.UID }) {
			return errors.New("it exists")
		}
		return err
	})
}

// expectOnePodAtATime watches the function's pods until the test ends, and fails it if one is created before all
// others have ended. As for the strategy Recreate, a pod has ended when it is deleted or in a final phase.
func (f *function) expectOnePodAtATime(t *testing.T) *podStops {
	t.Helper()
	stops := &podStops{byPod: map[string]kill{}}
	// With the version 0, a watch begins with the pods that exist.
	url := f.r.c.server + "/api/v1/namespaces/" + f.r.namespace + "/pods?watch=1&resourceVersion=0&labelSelector=app%3D" + f.name
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := f.r.c.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	t.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		defer resp.Body.Close()
		living := map[string]bool{}
		for events := json.NewDecoder(resp.Body); ; {
			var e struct {
				Type   string
				Object pod
			}
			if err := events.Decode(&e); err != nil {
				if t.Context().Err() == nil {
					t.Errorf("watch pods of %s: %v", f.name, err)
				}
				return
			}
			stops.note(e.Object, e.Type == "DELETED")
			switch name, phase := e.Object.Metadata.Name, e.Object.Status.Phase; {
			case e.Type == "DELETED" || phase == "Succeeded" || phase == "Failed":
				delete(living, name)
			case e.Type == "ADDED":
				if len(living) > 0 {
					t.Errorf("%s was created at %s, before %v had ended", name, time.Now().UTC().Format("15:04:05.000"), slices.Sorted(maps.Keys(living)))
				}
				living[name] = true
			}
		}
	}()
	return stops
}

// podStops has the times during which pods were stopping.
type podStops struct {
	mu    sync.Mutex
	byPod map[string]kill
}

func (s *podStops) note(p pod, gone bool) {
	const lag = time.Second // between this watch and those of the kubelet and kube-proxy
	if p.Metadata.DeletionTimestamp == nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	stop, known := s.byPod[p.Metadata.UID]
	if !known {
		stop = kill{time.Now().Add(-lag), time.Now().Add(waitTimeout)}
	}
	if gone {
		stop.to = time.Now().Add(lag)
	}
	s.byPod[p.Metadata.UID] = stop
}

// explains reports whether a write failed while a pod stopped. One writer exits before it has left its Service.
func (s *podStops) explains(f failedWrite) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(slices.Collect(maps.Values(s.byPod)), func(stop kill) bool { return f.to.After(stop.from) && f.to.Before(stop.to) })
}

// weirCommand returns a command of weir for the release, which it reaches at url.
func (r *release) weirCommand(ctx context.Context, url string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(r.c.dir, programsDir, "weir"), append(args, "-n", r.namespace)...)
	cmd.Env = append(os.Environ(), "WEIR_URL="+url, "WEIR_PASSWORD="+password)
	return cmd
}
