package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

const wayBackZeroAfter = 3 * time.Second

var (
	soonIdle  = "zero-after=" + wayBackZeroAfter.String()
	neverZero = "zero-after=1h"
)

// weir does not scale a workload to zero that could not come back, and returns the replicas of one that
// stops being a function.
func TestWayBack(t *testing.T) {
	r := serviceRelease(t)
	stopped := r.c.install(t, "way-back", "services.enabled=true")
	t.Cleanup(func() { r.c.helm(t, "uninstall", "weir", "-n", stopped.namespace) })
	together(t, map[string]func(*testing.T){
		"failed-rollout": func(t *testing.T) { testFailedRollout(t, plainEcho.start(t, r, "failed-rollout")) },
		"worker":         func(t *testing.T) { testWorker(t, plainEcho.start(t, r, "worker")) },
		"gke-neg": func(t *testing.T) {
			testLoadBalancer(t, plainEcho.start(t, r, "behind-gke"), "ClusterIP", "cloud.google.com/neg", `{"exposed_ports":{"8080":{}}}`)
		},
		"aws-nlb": func(t *testing.T) {
			testLoadBalancer(t, plainEcho.start(t, r, "behind-nlb"), "LoadBalancer", "service.beta.kubernetes.io/aws-load-balancer-nlb-target-type", "ip")
		},
		"aws-alb": func(t *testing.T) {
			testLoadBalancer(t, plainEcho.start(t, r, "behind-alb"), "ClusterIP", "alb.ingress.kubernetes.io/target-type", "ip")
		},
		"no-longer-a-function": func(t *testing.T) { testReplicasReturn(t, r, func(change func()) { change() }) },
		"no-longer-a-function-while-weir-is-down": func(t *testing.T) {
			testReplicasReturn(t, stopped, func(change func()) {
				r.c.k(t, "-n", stopped.namespace, "scale", "deployment", "weir", "--replicas=0")
				stopped.instances(t, 0)
				change()
				r.c.k(t, "-n", stopped.namespace, "scale", "deployment", "weir", "--replicas=2")
			})
		},
	})
}

// The old pod of a failed rollout goes on serving. From zero, only the broken version would start.
func testFailedRollout(t *testing.T, a *app) {
	a.inject(t, "--"+neverZero)
	working := a.onlyPod(t)
	a.k(t, "set", "env", "deployment", a.name, "--containers=echo", "LISTEN=nowhere")
	a.waitForRestarts(t, 1)
	a.expectKept(t, working, `rollout`)
	if err := a.call(t, a.service, 0); err != nil {
		t.Error(err)
	}
	a.k(t, "rollout", "undo", "deployment", a.name)
	a.annotate(t, "weir/"+soonIdle) // the rollback has restored the annotations, too
	a.waitUntilZero(t)
	a.wake(t)
}

// Nothing would wake a workload without a Service, unless its callers use the gateway.
func testWorker(t *testing.T, a *app) {
	a.k(t, "delete", "service", a.name)
	a.inject(t, "--"+neverZero)
	a.expectKept(t, a.onlyPod(t), `Service`)
	for range 2 {
		if err := expectBody(t.Context(), a.r.service(t, "weir")+a.path(), "hello"); err != nil {
			t.Fatal(err)
		}
		a.waitUntilZero(t)
	}
}

// A load balancer that sends its requests directly to pods would never reach weir.
func testLoadBalancer(t *testing.T, a *app, serviceType, key, value string) {
	a.k(t, "patch", "service", a.name, "-p", fmt.Sprintf(`{"metadata": {"annotations": {%q: %q}}, "spec": {"type": %q}}`, key, value, serviceType))
	a.inject(t, "--"+neverZero)
	a.expectKept(t, a.onlyPod(t), `(?i)load balancer|`+regexp.QuoteMeta(key))
	a.k(t, "annotate", "service", a.name, key+"-")
	a.waitUntilZero(t)
}

// expectKept shortens zero-after, and checks that the pod stays for much longer, and that an Event and the
// status give the reason.
func (a *app) expectKept(t *testing.T, p pod, reason string) {
	t.Helper()
	a.annotate(t, "weir/"+soonIdle)
	words := regexp.MustCompile(reason)
	eventually(t, a.name+" stays although it is idle, and says why", func() error {
		a.expectStays(t, p, "although it could not come back")
		leader, _ := a.r.leaderAndFollower(t)
		s, err := leader.scaling(a.name)
		if err == nil && (s.IdleSeconds < 3*wayBackZeroAfter.Seconds() || !words.MatchString(s.Why)) {
			err = fmt.Errorf("status %+v", s)
		}
		if err != nil {
			return err
		}
		return a.reported(t, "NotScaledToZero", words)
	})
}

// reported returns an error unless weir has written an Event about the app with this reason and these words.
func (a *app) reported(t *testing.T, reason string, words *regexp.Regexp) error {
	events := a.events(t)
	if !slices.ContainsFunc(events, func(e event) bool { return e.Reason == reason && words.MatchString(e.Message) }) {
		return fmt.Errorf("no %s with %q in %+v", reason, words, events)
	}
	return nil
}

// waitUntilZeroIsForgotten waits until weir has dropped its record that it has scaled the app to zero. It looks once a second.
func (a *app) waitUntilZeroIsForgotten(t *testing.T) {
	t.Helper()
	uid := strings.TrimSpace(a.k(t, "get", "deployment", a.name, "-o", "jsonpath={.metadata.uid}"))
	key := uid[strings.LastIndex(uid, "-")+1:]
	eventually(t, "weir has seen that "+a.name+" runs", func() error {
		records := a.r.c.k(t, "get", "leases", "-A", "-o", "jsonpath={.items[*].metadata.annotations.weir/workloads-v1}")
		if strings.Contains(records, key+`":{"r"`) {
			return fmt.Errorf("the records are %s", records)
		}
		return nil
	})
}

// testReplicasReturn ends the life of functions at zero in several ways. around calls its argument to make these changes.
func testReplicasReturn(t *testing.T, r *release, around func(change func())) {
	upgraded, upgrade := installInjectedChart(t, r, "upgraded")
	paused, undone, stripped := plainEcho.start(t, r, "paused"), plainEcho.start(t, r, "undone"), plainEcho.start(t, r, "stripped")
	together(t, map[string]func(*testing.T){
		// weir scales this one to zero too, but the last time it is the user.
		"pause": func(t *testing.T) {
			paused.inject(t, "--"+soonIdle)
			paused.waitUntilZero(t)
			paused.annotate(t, "weir/"+neverZero)
			paused.wake(t)
			paused.waitUntilZeroIsForgotten(t)
			paused.scale(t, 0)
		},
		"inject": func(t *testing.T) {
			for _, a := range []*app{undone, stripped} {
				a.scale(t, 2)
				a.waitForRollout(t) // kubectl apply fails if the status changes after kubectl get
				a.inject(t, "--"+soonIdle)
			}
		},
	})
	for _, a := range []*app{paused, undone, stripped, upgraded} {
		a.waitUntilZero(t)
	}

	mark := r.c.auditPosition(t)
	around(func() {
		paused.k(t, "rollout", "undo", "deployment", paused.name)
		undone.k(t, "rollout", "undo", "deployment", undone.name)
		stripped.k(t, "patch", "deployment", stripped.name, "--type=json", "-p", `[{"op": "remove", "path": "/metadata/annotations"}]`)
		upgrade()
	})
	tests := map[string]func(*testing.T){}
	for a, want := range map[*app]int{undone: 2, stripped: 2, upgraded: 1} {
		tests[a.name] = func(t *testing.T) {
			eventually(t, fmt.Sprintf("%s has %d replicas again", a.name, want), func() error {
				n, err := a.replicas()
				if err == nil && n != want {
					err = fmt.Errorf("%d replicas", n)
				}
				return err
			})
			a.waitForRollout(t)
			eventually(t, a.name+" answers", func() error { return a.call(t, a.service, 0) })
			eventually(t, "an Event", func() error { return a.reported(t, "ReplicasRestored", regexp.MustCompile(`no longer a function`)) })
		}
	}
	together(t, tests)
	// weir has seen the change of this one before those of the others.
	if writes := paused.replicaWrites(t, mark, 0); len(writes) > 0 {
		t.Errorf("a workload that its user had scaled to zero was scaled: %v", writes)
	}
}

// installInjectedChart installs a chart without replicas, with weir inject as Helm's post-renderer. upgrade
// upgrades it without.
func installInjectedChart(t *testing.T, r *release, name string) (a *app, upgrade func()) {
	t.Helper()
	chart := t.TempDir()
	manifest, err := os.ReadFile("testdata/programs/echo.yaml")
	if err := errors.Join(err, os.Mkdir(filepath.Join(chart, "templates"), 0o755),
		os.WriteFile(filepath.Join(chart, "Chart.yaml"), []byte("apiVersion: v2\nname: echo\nversion: 1.0.0\n"), 0o644),
		os.WriteFile(filepath.Join(chart, "templates", "echo.yaml"), []byte(strings.ReplaceAll(string(manifest), "NAME", name)), 0o644),
	); err != nil {
		t.Fatal(err)
	}
	r.c.helm(t, "install", name, chart, "-n", r.namespace, "--post-renderer", filepath.Join(r.c.dir, programsDir, "weir"),
		"--post-renderer-args=inject", "--post-renderer-args=--"+soonIdle)
	t.Cleanup(func() { r.c.helm(t, "uninstall", name, "-n", r.namespace) })
	a = &app{function: &function{r: r, name: name}, program: plainEcho, service: strings.TrimPrefix(r.service(t, name), "http://")}
	t.Cleanup(func() { a.saveOnFailure(t) })
	return a, func() { r.c.helm(t, "upgrade", name, chart, "-n", r.namespace) }
}
