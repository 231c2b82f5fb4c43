package e2e

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"

	"github.com/weir-run/weir/internal/base/contract"
)

// programsZeroAfter is longer than the periods of the probes, so a probe that counts keeps its pod running.
const programsZeroAfter = 12 * time.Second

var zeroAfterFlag = "--zero-after=" + programsZeroAfter.String()

// Unchanged programs with their usual probes scale to and from zero after weir inject. The cases mostly
// wait, so they run at the same time, each with its own workload.
func TestUnchangedPrograms(t *testing.T) {
	c := requireNode(t)
	c.importPrograms(t)
	r := serviceRelease(t)
	restricted := &release{c: c, namespace: c.namespace(t, "programs")}
	c.k(t, "label", "namespace", restricted.namespace, "pod-security.kubernetes.io/enforce=restricted", "pod-security.kubernetes.io/warn=restricted")
	restricted.saveLogsOnFailure(t)
	restricted.helm(t, "install", "services.enabled=true")
	restricted.volume(t, "data-postgres-0")
	t.Cleanup(func() { c.helm(t, "uninstall", "weir", "-n", restricted.namespace) })
	var (
		nginx    = ordinaryProgram{manifest: "nginx", port: "8080", call: callNginx, upstream: startSlowUpstream(t, c)}
		redis    = ordinaryProgram{manifest: "redis", port: "6379", call: callRedis, losesData: true}
		postgres = ordinaryProgram{manifest: "postgres", kind: "statefulset", port: "5432", call: postgresClient(t)}
		grpcGo   = ordinaryProgram{manifest: "grpc", port: "50051", call: callGRPC}
		greeter  = ordinaryProgram{manifest: "greeter", port: "2525", call: callGreeter}
	)
	together(t, map[string]func(*testing.T){
		"nginx":    func(t *testing.T) { testLifeCycle(t, nginx.start(t, restricted, "nginx"), false) },
		"redis":    func(t *testing.T) { testLifeCycle(t, redis.start(t, r, "redis"), false) },
		"postgres": func(t *testing.T) { testLifeCycle(t, postgres.start(t, restricted, "postgres"), false) },
		// A gRPC server acknowledges a call with frames of its own, which the sidecar cannot tell from a response.
		"grpc": func(t *testing.T) { testLifeCycle(t, grpcGo.start(t, r, "grpc"), true) },

		"gateway":        func(t *testing.T) { testGatewayAndMonitor(t, nginx.start(t, r, "monitored")) },
		"pings":          func(t *testing.T) { testKeepalivePings(t, grpcGo.start(t, r, "pinged")) },
		"speaks-first":   func(t *testing.T) { testSpeaksFirst(t, greeter.start(t, r, "greeter")) },
		"changed-probe":  func(t *testing.T) { testChangedProbe(t, nginx.start(t, r, "reprobed")) },
		"scrapes":        func(t *testing.T) { testScrapes(t, nginx.start(t, r, "scraped")) },
		"frozen-sidecar": func(t *testing.T) { testFrozenSidecar(t, nginx.start(t, r, "frozen")) },
		"load":           func(t *testing.T) { testLoadAddsReplica(t, nginx.start(t, r, "loaded")) },
		"remove":         func(t *testing.T) { testRemove(t, nginx.start(t, r, "restored")) },
	})
}

// testLifeCycle checks all that a user expects of an injected program. busyWhileConnected says whether
// its silent calls need that flag. Databases get the setting without it.
func testLifeCycle(t *testing.T, a *app, busyWhileConnected bool) {
	a.inject(t, zeroAfterFlag)
	a.expectIdle(t, "while it is only probed")
	a.waitUntilZero(t)
	injected := time.Now() // until its pod from before was gone, weir could warn that it has no sidecar

	p := a.wake(t)
	for range 6 {
		time.Sleep(programsZeroAfter / 2)
		if err := a.call(t, a.direct(p), 0); err != nil {
			t.Error(err)
		}
		a.expectStays(t, p, "under one call per half of zero-after")
	}

	if busyWhileConnected {
		a.inject(t, zeroAfterFlag, "--busy-while-connected")
	}
	if err := a.call(t, a.direct(p), 3*programsZeroAfter); err != nil {
		t.Errorf("silent %v", err)
	}
	a.expectStays(t, p, "during a silent call")

	// The calls of a cycle begin when the replicas are set to zero, shortly before the program
	// gets SIGTERM, or when the pod is gone. They go on until a new pod has replaced it.
	calls := 0
	for _, aim := range slices.Repeat([]func(){
		func() {},
		func() { time.Sleep(4 * time.Second) },
		func() { a.waitUntilZero(t) },
	}, shortOrLong(1, 3)) {
		a.expectIdle(t, "after its last call")
		aim()
		stop := keepCalling(t, 3, 200*time.Millisecond, func() error { return a.call(t, a.service, 0) })
		eventually(t, "a new pod has replaced "+p.Metadata.Name, func() error {
			pods, err := a.pods()
			if err == nil && (len(pods) != 1 || pods[0].Metadata.UID == p.Metadata.UID || !pods[0].ready()) {
				err = fmt.Errorf("%+v", pods)
			}
			return err
		})
		time.Sleep(2 * time.Second) // calls also meet the switch from weir to the pod
		calls += stop()
		p = a.onlyPod(t)
	}
	t.Logf("%d calls around zero", calls)
	a.expectNoWarnings(t, injected)
}

// expectIdle waits until the app is scaled to zero. Its pod may still be stopping.
func (a *app) expectIdle(t *testing.T, when string) {
	t.Helper()
	begin := time.Now()
	eventually(t, "zero replicas "+when, func() error {
		n, err := a.replicas()
		if err == nil && n != 0 {
			err = fmt.Errorf("%d replicas", n)
		}
		return err
	})
	// Probes count until the sidecar has learned them. That takes longest after a pause, whose visits it reads at once.
	const learning = 90 * time.Second
	t.Logf("scaled to zero %s after %.0f s", when, time.Since(begin).Seconds())
	expectWithin(t, "scaled to zero "+when, time.Since(begin), programsZeroAfter+learning)
}

func (a *app) expectNoWarnings(t *testing.T, since time.Time) {
	t.Helper()
	for _, e := range a.events(t) {
		if e.Type == "Warning" && e.FirstTimestamp.After(since) {
			t.Errorf("Event %s: %s", e.Reason, e.Message)
		}
	}
}

// /function/NAME wakes the program. A monitor neither wakes it nor keeps it awake.
func testGatewayAndMonitor(t *testing.T, a *app) {
	a.inject(t, zeroAfterFlag)
	a.annotate(t, "weir/ignore-paths=/status")
	a.waitUntilZero(t)
	gateway := a.r.service(t, "weir") + a.path()
	mark := a.r.c.auditPosition(t)
	monitor := func(url string) func() int {
		return keepCalling(t, 1, time.Second, func() error { return expectBody(t.Context(), url+"/status", "") })
	}
	stop, stopAtService := monitor(gateway), monitor("http://"+a.service)
	time.Sleep(programsZeroAfter / 2)
	stopAtService() // it would reach a running pod directly, where paths are not visible
	if writes := a.replicaWrites(t, mark, 0); len(writes) > 0 {
		t.Fatalf("a monitor woke the function: %v", writes)
	}
	for _, path := range []string{"/", "/status"} {
		if err := expectBody(t.Context(), gateway+path, "nginx"); err != nil {
			t.Fatal(err)
		}
	}
	a.expectIdle(t, "while it is monitored")
	a.waitUntilZero(t)
	stop()
}

// An open gRPC connection with keepalive pings, but without calls, does not keep the pod.
func testKeepalivePings(t *testing.T, a *app) {
	const period = 10 * time.Second // the shortest that grpc-go allows
	a.inject(t, "--zero-after="+(period*5/2).String())
	var pings atomic.Int64
	conn, err := dialGRPC(a.direct(a.onlyPod(t)), grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: period, PermitWithoutStream: true}),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			return pingCounter{conn, &pings}, err
		}))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := sleepingRPC(t.Context(), conn, 0); err != nil {
		t.Fatal(err)
	}
	a.waitForZero(t)
	if n := pings.Load(); n < 2 {
		t.Errorf("the client has sent %d pings, want at least 2", n)
	}
}

// A pingCounter counts the writes that are a keepalive ping of grpc-go.
type pingCounter struct {
	net.Conn
	pings *atomic.Int64
}

func (c pingCounter) Write(b []byte) (int, error) {
	if string(b) == "\x00\x00\x08\x06"+strings.Repeat("\x00", 13) {
		c.pings.Add(1)
	}
	return c.Conn.Write(b)
}

// A client that waits for the server's greeting wakes it. The greetings to the TCP probe do not count.
func testSpeaksFirst(t *testing.T, a *app) {
	a.inject(t, zeroAfterFlag)
	a.waitUntilZero(t)
	a.wake(t)
	a.expectIdle(t, "after its call")
}

func testChangedProbe(t *testing.T, a *app) {
	a.inject(t, zeroAfterFlag)
	a.waitUntilZero(t)
	a.k(t, "patch", "deployment", a.name, "--type=json", "-p", `[{"op": "replace", "path": "/spec/template/spec/containers/0/readinessProbe", "value":
		{"httpGet": {"path": "/another/path?full=1", "port": 9113, "httpHeaders": [{"name": "X-Check", "value": "deep"}]}, "periodSeconds": 2}}]`)
	a.wake(t)
	a.expectIdle(t, "with another probe")
}

// A pod that scrapes keeps the program awake, and the status names it. Each of three remedies lets the
// program go to zero while the scrapes go on.
func testScrapes(t *testing.T, a *app) {
	a.inject(t, "--zero-after=6s")
	for i, tc := range []struct {
		port   string
		remedy func(scraper pod)
	}{
		{"8080", func(scraper pod) { a.k(t, "label", "pod", scraper.Metadata.Name, "app.kubernetes.io/name=prometheus") }},
		{"8080", func(scraper pod) { a.annotate(t, "weir/ignore-peers="+scraper.Status.PodIP) }},
		{"9113", func(pod) { a.annotate(t, "weir/ignore-ports=9113") }},
	} {
		a.waitUntilZero(t)
		a.annotate(t, "weir/zero-after=1h")
		p := a.wake(t)
		scraper := a.startScraper(t, fmt.Sprint("scraper-", i), net.JoinHostPort(p.Status.PodIP, tc.port))
		eventually(t, "the status names the scraper and the port", func() error {
			s, err := a.r.instances(t, 2)[0].scaling(a.name)
			if err == nil && !(strings.Contains(s.KeptAwake, scraper.Status.PodIP) && strings.Contains(s.KeptAwake, tc.port) && strings.Contains(s.KeptAwake, "weir/ignore-")) {
				err = fmt.Errorf("%+v", s)
			}
			return err
		})
		a.annotate(t, "weir/zero-after=6s")
		time.Sleep(programsZeroAfter)
		a.expectStays(t, p, "while an unknown pod scrapes it")
		tc.remedy(scraper)
		a.expectIdle(t, fmt.Sprint("after remedy ", i))
		if phase := a.k(t, "get", "pod", scraper.Metadata.Name, "-o", "jsonpath={.status.phase}"); phase != "Running" {
			t.Errorf("the scraper is %s", phase)
		}
		a.k(t, "delete", "pod", scraper.Metadata.Name, "--wait=false")
	}
}

// startScraper starts a pod that requests /metrics every two seconds on one connection.
func (a *app) startScraper(t *testing.T, name, address string) pod {
	t.Helper()
	a.r.manifest(t, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": %[1]q, "labels": {"app": %[1]q}}, "spec": {
		"restartPolicy": "Never", "terminationGracePeriodSeconds": 1, "containers": [{"name": "curl", "image": "debian/curl:e2e",
		"args": ["--silent", "--rate", "30/m", "http://%s/metrics?[1-300]"]}]}}`, name, address))
	return (&app{function: &function{r: a.r, name: name}}).onlyPod(t)
}

// A sidecar that does not answer keeps its pod, and does not harm the program.
func testFrozenSidecar(t *testing.T, a *app) {
	a.inject(t, zeroAfterFlag)
	p := a.onlyPod(t)
	sidecar := a.r.c.processesOfPods(t, a.r.namespace, "app="+a.name, contract.ObserverName)
	if len(sidecar) != 1 {
		t.Fatalf("processes of the sidecar: %v", sidecar)
	}
	signal := func(s syscall.Signal) {
		if err := syscall.Kill(sidecar[0].pid, s); err != nil {
			t.Error(err)
		}
	}
	func() {
		signal(syscall.SIGSTOP)
		defer signal(syscall.SIGCONT)
		time.Sleep(2 * programsZeroAfter)
		a.expectStays(t, p, "while its sidecar did not answer")
		eventually(t, "an Event about the sidecar", func() error {
			events := a.events(t)
			if !slices.ContainsFunc(events, func(e event) bool { return e.Type == "Warning" && strings.Contains(e.Message, "sidecar") }) {
				return fmt.Errorf("%+v", events)
			}
			return nil
		})
		for _, address := range []string{a.direct(p), a.service, strings.TrimPrefix(a.r.service(t, "weir"), "http://") + a.path()} {
			if err := a.call(t, address, 0); err != nil {
				t.Errorf("while the sidecar does not answer: %v", err)
			}
		}
	}()
	a.expectIdle(t, "when its sidecar answers again")
}

// Calls that weir does not see add a replica.
func testLoadAddsReplica(t *testing.T, a *app) {
	a.inject(t, "--zero-after=1h")
	a.annotate(t, "weir/target=2", "weir/max=2")
	address := a.direct(a.onlyPod(t))
	stop := keepCalling(t, 8, 0, func() error { return a.call(t, address, time.Second) })
	a.waitForReplicas(t, 2)
	stop()
}

func testRemove(t *testing.T, a *app) {
	state := func() string {
		var d struct {
			Metadata struct{ Labels, Annotations map[string]string }
			Spec     map[string]any
		}
		if err := a.r.c.get("/apis/apps/v1/namespaces/"+a.r.namespace+"/deployments/"+a.name, &d); err != nil {
			t.Fatal(err)
		}
		delete(d.Metadata.Annotations, "deployment.kubernetes.io/revision")
		delete(d.Metadata.Annotations, "kubectl.kubernetes.io/last-applied-configuration")
		return fmt.Sprintf("%+v", d)
	}
	before := state()
	a.inject(t, "--zero-after=1h", "--busy-while-connected", "--image=ghcr.io/weir-run/fwatchdog:0.1.0")
	if injected := state(); !strings.Contains(injected, contract.ObserverName) {
		t.Fatalf("no sidecar: %s", injected)
	}
	a.inject(t, "--remove")
	if after := state(); after != before {
		t.Errorf("after --remove:\n%s\nwant:\n%s", after, before)
	}
	a.wake(t)
}

// The sidecar is one more container that must start before a pod is ready.
func TestWakeUpTimeWithSidecar(t *testing.T) {
	r := serviceRelease(t)
	with, without := plainEcho.start(t, r, "with-sidecar"), plainEcho.start(t, r, "without-sidecar")
	with.inject(t, "--zero-after=3s")
	without.annotate(t, "weir/function=true", "weir/zero=true", "weir/zero-after=3s", "weir/gateway-only=true")
	gateway := strings.TrimPrefix(r.service(t, "weir"), "http://")
	took := map[*app][]time.Duration{}
	for range shortOrLong(3, 15) {
		for _, a := range []*app{with, without} {
			a.waitUntilZero(t)
			begin := time.Now()
			if err := a.call(t, gateway+a.path(), 0); err != nil {
				t.Fatal(err)
			}
			took[a] = append(took[a], time.Since(begin))
		}
	}
	measured.add(fmt.Sprintf("first response from zero, with and without the sidecar, median of %d", len(took[with])),
		ms(quantile(took[with], 0.5))+", "+ms(quantile(took[without], 0.5)), "")
}
