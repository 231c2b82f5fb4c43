package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"
)

// An ordinaryProgram is a server that knows nothing of weir.
type ordinaryProgram struct {
	manifest string // in testdata/programs
	kind     string // default: deployment
	port     string // of the pod
	call     programClient
	upstream string // replaces UPSTREAM in the manifest
	// losesData: it keeps its data in the pod, so weir inject takes it only by name.
	losesData bool
}

var plainEcho = ordinaryProgram{manifest: "echo", port: "8080", call: callEcho}

// An app is an ordinaryProgram that runs in the cluster.
type app struct {
	*function
	program ordinaryProgram
	service string // IP:PORT
}

// start applies the program's manifest, and returns when its pod is ready.
func (p ordinaryProgram) start(t *testing.T, r *release, name string) *app {
	t.Helper()
	text, err := os.ReadFile("testdata/programs/" + p.manifest + ".yaml")
	if err != nil {
		t.Fatal(err)
	}
	r.manifest(t, strings.NewReplacer("NAME", name, "UPSTREAM", p.upstream).Replace(string(text)))
	a := &app{function: &function{r: r, name: name, kind: p.kind}, program: p}
	t.Cleanup(func() { a.saveOnFailure(t) })
	a.service = a.k(t, "get", "service", name, "-o", "jsonpath={.spec.clusterIP}:{.spec.ports[0].port}")
	a.waitForRollout(t)
	return a
}

func (a *app) saveOnFailure(t *testing.T) {
	if !t.Failed() {
		return
	}
	logs, err := a.r.c.kubectl("", "-n", a.r.namespace, "logs", "-l", "app="+a.name, "--all-containers", "--prefix", "--tail=200")
	a.r.c.saveForFailedTest(t, "pods.log", fmt.Sprint(logs, err))
	for _, e := range a.events(t) {
		t.Logf("Event at %s: %s: %s", e.FirstTimestamp.UTC().Format(time.TimeOnly), e.Reason, e.Message)
	}
	s, err := a.r.instances(t, a.r.count())[0].scaling(a.name)
	t.Logf("status: %+v %v", s, err)
}

// k runs kubectl in the app's namespace.
func (a *app) k(t *testing.T, args ...string) string {
	t.Helper()
	return a.r.c.k(t, append([]string{"-n", a.r.namespace}, args...)...)
}

func (a *app) annotate(t *testing.T, annotations ...string) {
	t.Helper()
	a.k(t, append([]string{"annotate", "--overwrite", a.resource(), a.name}, annotations...)...)
}

func (a *app) waitForRollout(t *testing.T) {
	t.Helper()
	a.k(t, "rollout", "status", a.resource(), a.name, "--timeout", waitTimeout.String())
}

// inject runs the command of the cluster guide, and waits for the new pod. The old one may have exited before
// kube-proxy knows it, as in any rollout without a preStop hook.
func (a *app) inject(t *testing.T, flags ...string) {
	t.Helper()
	c := a.r.c
	if a.program.losesData {
		flags = append(flags, "--only="+a.name)
	}
	cmd := exec.Command("bash", "-o", "pipefail", "-c", fmt.Sprintf("kubectl -n %[1]s get %s %s -o yaml | weir inject %s | kubectl -n %[1]s apply -f -",
		a.r.namespace, a.resource(), a.name, strings.Join(flags, " ")))
	cmd.Env = append(os.Environ(), "KUBECONFIG="+c.kubeconfig, "PATH="+filepath.Dir(c.kubectlBin)+":"+filepath.Join(c.dir, programsDir))
	// Pod Security only warns about a workload whose pods it will refuse.
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "PodSecurity") {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	a.waitForRollout(t)
}

// call makes one call to an address.
func (a *app) call(t *testing.T, address string, silence time.Duration) error {
	ctx, cancel := context.WithTimeout(t.Context(), silence+waitTimeout)
	defer cancel()
	sent := time.Now()
	if err := a.program.call(ctx, address, silence); err != nil {
		return fmt.Errorf("call at %s, after %.3f s: %w", sent.UTC().Format("15:04:05.000"), time.Since(sent).Seconds(), err)
	}
	return nil
}

// wake makes a call through the Service, and returns the pod that then runs.
func (a *app) wake(t *testing.T) pod {
	t.Helper()
	if err := a.call(t, a.service, 0); err != nil {
		t.Fatal(err)
	}
	return a.onlyPod(t)
}

// onlyPod waits until exactly one pod does not stop, and it is ready.
func (a *app) onlyPod(t *testing.T) (only pod) {
	t.Helper()
	eventually(t, "one ready pod of "+a.name, func() error {
		pods, err := a.pods()
		staying := 0
		for _, p := range pods {
			if p.Metadata.DeletionTimestamp == nil {
				only, staying = p, staying+1
			}
		}
		if err == nil && (staying != 1 || !only.ready()) {
			err = fmt.Errorf("%+v", pods)
		}
		return err
	})
	return only
}

// direct is the address at which calls reach a pod without weir, and from the kubelet's address.
func (a *app) direct(p pod) string { return net.JoinHostPort(p.Status.PodIP, a.program.port) }

// expectStays ends the test if the pod was told to stop.
func (a *app) expectStays(t *testing.T, p pod, when string) {
	t.Helper()
	pods, err := a.pods()
	if err != nil {
		t.Fatal(err)
	}
	for _, now := range pods {
		if now.Metadata.UID == p.Metadata.UID && now.Metadata.DeletionTimestamp == nil {
			return
		}
	}
	t.Fatalf("%s was stopped %s", p.Metadata.Name, when)
}

// keepCalling makes calls from several clients, with a pause after each, until stop is called. stop
// returns their number. A failed call fails the test.
func keepCalling(t *testing.T, clients int, pause time.Duration, call func() error) (stop func() int) {
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	var mu sync.Mutex
	calls, failures := 0, 0
	for range clients {
		all.Go(func() {
			for {
				err := call()
				mu.Lock()
				if calls++; err != nil && t.Context().Err() == nil {
					if failures++; failures <= 10 {
						t.Error(err)
					}
				}
				mu.Unlock()
				select {
				case <-ctx.Done():
					return
				case <-time.After(pause):
				}
			}
		})
	}
	stop = sync.OnceValue(func() int {
		cancel()
		if all.Wait(); failures > 0 {
			t.Errorf("%d of %d calls failed", failures, calls)
		}
		return calls
	})
	t.Cleanup(func() { stop() })
	return stop
}

// together runs subtests at the same time, and returns when all have ended.
func together(t *testing.T, tests map[string]func(*testing.T)) {
	var all sync.WaitGroup
	for name, test := range tests {
		all.Go(func() { t.Run(name, test) })
	}
	all.Wait()
}
