package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// restartWindow is how long connections may be refused after an instance of weir was killed.
const restartWindow = 10 * time.Second

// sharedFaultRelease is the release of all tests that cause faults.
var sharedFaultRelease *release

func faultRelease(t *testing.T) *release {
	t.Helper()
	c := requireNode(t)
	if sharedFaultRelease == nil {
		r := &release{c: c, namespace: c.namespace(t, "faults")}
		r.podLogs = followPodLogs(c, r.namespace)
		r.helm(t, "install")
		sharedFaultRelease = r.share()
	}
	r := sharedFaultRelease
	r.instances(t, 2)
	r.saveAllLogsOnFailure(t)
	return r
}

// saveAllLogsOnFailure is saveLogsOnFailure for instances that are killed: it reads
// their logs from the node.
func (r *release) saveAllLogsOnFailure(t *testing.T) {
	from := r.podLogs.sizes()
	t.Cleanup(func() {
		logs := r.podLogs.since(from)
		for name, text := range logs {
			for line := range strings.Lines(text) {
				if strings.Contains(strings.ToLower(line), "conflict") || reportsPanic(line) {
					t.Errorf("%s: %s", name, line)
				}
			}
		}
		if !t.Failed() {
			return
		}
		for name, text := range logs {
			r.c.saveForFailedTest(t, name, text)
		}
		for _, what := range []string{"pods", "events", "deployments", "statefulsets", "leases"} {
			if text, err := r.c.kubectl("", "-n", r.namespace, "get", what, "-o", "yaml"); err == nil {
				r.c.saveForFailedTest(t, what+".yaml", text)
			}
		}
	})
}

// reportsPanic reports whether a log line is about a panic of the program. Lines about the
// autoscaler's panic mode also contain the word.
func reportsPanic(line string) bool {
	return strings.Contains(line, "panic: ") || strings.Contains(line, "panic serving") || strings.Contains(line, "panic in an asynchronous call")
}

// podLogs keeps the log files of a namespace open, so that those of deleted
// pods can still be read.
type podLogs struct {
	mu    sync.Mutex
	files map[string]*os.File
}

func followPodLogs(c *cluster, namespace string) *podLogs {
	k := &podLogs{files: map[string]*os.File{}}
	go func() { // until the tests end
		for ; ; time.Sleep(200 * time.Millisecond) {
			for _, pods := range []string{"var-log/pods", "var-log/node?/pods"} {
				paths, _ := filepath.Glob(filepath.Join(c.dir, pods, namespace+"_*", "*", "*.log"))
				for _, path := range paths {
					k.open(path)
				}
			}
		}
	}()
	return k
}

func (k *podLogs) open(path string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	parts := strings.Split(path, "/")
	pod := strings.Split(parts[len(parts)-3], "_")
	name := pod[1] + "." + parts[len(parts)-1]
	if k.files[name] != nil {
		return
	}
	if f, err := os.Open(path); err == nil {
		k.files[name] = f
	}
}

func (k *podLogs) sizes() map[string]int64 {
	k.mu.Lock()
	defer k.mu.Unlock()
	all := map[string]int64{}
	for name, f := range k.files {
		if info, err := f.Stat(); err == nil {
			all[name] = info.Size()
		}
	}
	return all
}

func (k *podLogs) since(from map[string]int64) map[string]string {
	k.mu.Lock()
	files := maps.Clone(k.files)
	k.mu.Unlock()
	all := map[string]string{}
	for name, f := range files {
		text, _ := io.ReadAll(io.NewSectionReader(f, from[name], 1<<30))
		if len(text) > 0 {
			all[name] = string(text)
		}
	}
	return all
}

// startSteadyLoad starts a load that one or two pods can serve: GETs, and POSTs
// of 5 B and 100 KB.
func startSteadyLoad(t *testing.T, f *function, urls ...string) *runningLoad {
	t.Helper()
	return startLoad(t, load{URLs: urls, Clients: 24, Pause: 40 * time.Millisecond, Next: steadyRequest(f.path())})
}

func steadyRequest(path string) func(n int64) request {
	return func(n int64) request {
		switch n % 4 {
		case 0, 2:
			return request{Path: path + "?ms=20"}
		case 1:
			return request{Path: path + "?ms=20", Body: randomBody(n, 5)}
		}
		return request{Path: path, Body: randomBody(n, 100<<10)}
	}
}

// waitForMore waits until n more requests of a load have ended.
func (r *runningLoad) waitForMore(t *testing.T, n int) {
	t.Helper()
	done := func() int {
		r.result.mu.Lock()
		defer r.result.mu.Unlock()
		return r.result.Done
	}
	goal := done() + n
	eventually(t, fmt.Sprintf("%d more requests end", n), func() error {
		if d := done(); d < goal {
			return fmt.Errorf("%d of %d", d, goal)
		}
		return nil
	})
}

// A kill is the period in which a process was killed.
type kill struct{ from, to time.Time }

func (c *cluster) podKill(t *testing.T, namespace, pod string) kill {
	t.Helper()
	k := kill{from: time.Now()}
	c.fault(t, "pod-kill", namespace+"/"+pod)
	k.to = time.Now()
	return k
}

// A failureSummary sorts the failures of a load by cause.
type failureSummary struct {
	unexplained []failure
	interrupted int     // requests that the killed process was handling
	refused     int     // connections refused soon after the kill
	resend      []int64 // numbers of the failed requests, to send them again
}

// afterWeirKill sorts the failures of a load during which an instance of weir was killed.
// fromVictim reports whether a failed request may have been sent to that weir.
func (r *result) afterWeirKill(k kill, fromVictim func(failure) bool) (v failureSummary) {
	for _, f := range r.Failures {
		notConnected := errors.Is(f.Err, syscall.ECONNREFUSED) || errors.Is(f.Err, syscall.EHOSTUNREACH) || !f.Wrote
		switch {
		case !fromVictim(f) || f.Status != 0 && f.Status != http.StatusOK || f.At.Before(k.from):
			v.unexplained = append(v.unexplained, f)
			continue
		case f.Sent.Before(k.to):
			v.interrupted++
		case notConnected && f.At.Before(k.to.Add(restartWindow)):
			v.refused++
		case f.Status == 0 && f.Sent.Before(k.to.Add(time.Second)):
			v.refused++ // accepted by the kernel before it closed the socket
		default:
			v.unexplained = append(v.unexplained, f)
			continue
		}
		v.resend = append(v.resend, f.N)
	}
	return v
}

// killDelay is how long the kernel may accept requests for a killed process,
// until it has closed the process's sockets.
const killDelay = 250 * time.Millisecond

// afterPodKill sorts the failures of a load during which the processes of a pod were
// killed. A POST that the pod had received gets 502. A GET is repeated on another pod,
// unless only the handler was killed and its fwatchdog has already responded with 502.
func (r *result) afterPodKill(k kill, handlerOnly bool) (v failureSummary) {
	for _, f := range r.Failures {
		incomplete := f.Status == http.StatusOK && strings.HasPrefix(f.Err.Error(), "body after ")
		notRepeated := f.Status == http.StatusBadGateway && (f.Method == http.MethodPost || handlerOnly)
		switch {
		case f.At.Before(k.from):
			v.unexplained = append(v.unexplained, f)
		case (incomplete || notRepeated) && f.Sent.Before(k.to.Add(killDelay)):
			v.interrupted++
		default:
			v.unexplained = append(v.unexplained, f)
		}
	}
	return v
}

func (v failureSummary) check(t *testing.T, what string) {
	t.Helper()
	const shown = 10
	for _, f := range v.unexplained[:min(shown, len(v.unexplained))] {
		t.Errorf("%s: unexplained failure: %v", what, f)
	}
	if len(v.unexplained) > shown {
		t.Errorf("%s: %d unexplained failures in total", what, len(v.unexplained))
	}
}

// retry sends the failed requests again, as a client would.
func (v failureSummary) retry(t *testing.T, f *function, url string) {
	t.Helper()
	if len(v.resend) == 0 {
		return
	}
	next := steadyRequest(f.path())
	startLoad(t, load{URLs: []string{url}, Clients: min(8, len(v.resend)), N: len(v.resend), Next: func(n int64) request { return next(v.resend[n]) }}).
		wait().expectNoFailures(t, "sent again")
}

// scalingEvents returns the texts of the Events about changes of the function's
// replicas, by change ("1 → 3").
func (f *function) scalingEvents() (map[string]string, error) {
	var list struct {
		Items []struct {
			InvolvedObject        struct{ Name string }
			Reason, Message, Type string
		}
	}
	if err := f.r.c.get("/api/v1/namespaces/"+f.r.namespace+"/events?limit=5000", &list); err != nil {
		return nil, err
	}
	all := map[string]string{}
	for _, e := range list.Items {
		if e.InvolvedObject.Name != f.name {
			continue
		}
		if m := scaledEvent.FindStringSubmatch(e.Message); m != nil {
			all[m[1]+" → "+m[2]] = e.Message
		}
		if m := wokenEvent.FindStringSubmatch(e.Message); m != nil {
			all["0 → "+m[1]] = e.Message
		}
	}
	return all, nil
}

// expectRecordedWrites returns weir's writes to the function's replicas since
// an audit position. It fails the test for writes that are invalid, not between
// floor and most, or without an Event.
func (f *function) expectRecordedWrites(t *testing.T, since int64, replicas, floor, most int) []write {
	t.Helper()
	var own []write
	for _, w := range f.replicaWrites(t, since, replicas) {
		if w.byWeir() {
			own = append(own, w)
		}
	}
	for _, w := range own {
		switch {
		case w.ResponseStatus.Code == http.StatusBadRequest, w.ResponseStatus.Code == http.StatusUnprocessableEntity:
			t.Errorf("an invalid write: %v", w)
			continue
		case !w.Done:
			// weir retries after a conflict, and after a restart of the API server,
			// which at first knows neither accounts nor roles.
			continue
		case w.New < floor || w.New > most:
			t.Errorf("a write below %d or above %d: %v", floor, most, w)
		}
		if w.New == w.Old {
			continue
		}
		change := fmt.Sprintf("%d → %d", w.Old, w.New)
		eventually(t, "an Event reports the change "+change+" of "+f.name, func() error {
			all, err := f.scalingEvents()
			if err == nil && all[change] == "" {
				err = fmt.Errorf("only %v", slices.Sorted(maps.Keys(all)))
			}
			return err
		})
	}
	return own
}

// expectNoScaleDown is expectRecordedWrites for a steady load: weir may add
// replicas while pods are missing, but must not remove any.
func (f *function) expectNoScaleDown(t *testing.T, since int64, replicas, floor, most int) {
	t.Helper()
	for _, w := range f.expectRecordedWrites(t, since, replicas, floor, most) {
		t.Log(w)
		if w.Done && w.New < w.Old {
			t.Errorf("replicas removed under load: %v", w)
		}
	}
}

// leader is the name of the weir that holds the Lease.
func (r *release) leader() (string, error) {
	var lease struct {
		Spec struct{ HolderIdentity string }
	}
	err := r.c.get("/apis/coordination.k8s.io/v1/namespaces/"+r.namespace+"/leases/weir", &lease)
	if err == nil && lease.Spec.HolderIdentity == "" {
		err = errors.New("no weir holds the Lease")
	}
	return lease.Spec.HolderIdentity, err
}

// leaderAndFollower returns both instances of weir, the leader first.
func (r *release) leaderAndFollower(t *testing.T) (leader, other instance) {
	t.Helper()
	eventually(t, "one of two instances of weir is the leader", func() error {
		name, err := r.leader()
		if err != nil {
			return err
		}
		instances := r.instances(t, 2)
		i := slices.IndexFunc(instances, func(w instance) bool { return w.name == name })
		if i < 0 {
			return fmt.Errorf("%s holds the Lease, but is not one of them", name)
		}
		leader, other = instances[i], instances[1-i]
		return nil
	})
	return leader, other
}

// scaling is what an instance of weir reports about a function's last scaling decision.
type scaling struct {
	Leading         bool
	Reason, Why     string
	KeptAwake       string
	Wanted, Started int
	IdleSeconds     float64
}

func (w instance) scaling(name string) (s scaling, err error) {
	req, err := http.NewRequest(http.MethodGet, w.url+"/system/function/"+name, nil)
	if err != nil {
		return s, err
	}
	req.SetBasicAuth("admin", password)
	resp, err := plainClient.Do(req)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return s, fmt.Errorf("GET %s: %s", req.URL, resp.Status)
	}
	var body struct{ Autoscaling scaling }
	err = json.NewDecoder(resp.Body).Decode(&body)
	return body.Autoscaling, err
}

// neverIdle is a function that scales to zero 2 s after its last request, which
// never happens under a steady load.
func neverIdle(name string, pods int) functionSpec {
	return functionSpec{Name: name, Replicas: pods, Annotations: map[string]string{
		"weir/function": "true", "weir/zero": "true", "weir/zero-after": "2s", "weir/min": strconv.Itoa(pods), "weir/max": strconv.Itoa(pods + 3),
	}}
}

// underLoad deploys a function and returns once it serves a steady load. mark
// is the audit position at that time.
func underLoad(t *testing.T, r *release, d functionSpec, urls ...string) (f *function, l *runningLoad, mark int64) {
	t.Helper()
	f = r.deploy(t, d)
	l = startSteadyLoad(t, f, urls...)
	f.waitForReplicas(t, d.Replicas)
	l.waitForMore(t, 50)
	return f, l, r.c.auditPosition(t)
}

// counts is the summary of a load for the table.
func (r *result) counts(v failureSummary) string {
	text := fmt.Sprintf("%d requests, %d lost", r.Done, len(v.unexplained))
	if v.interrupted+v.refused > 0 {
		text += fmt.Sprintf(", %d interrupted by the kill, %d refused soon after", v.interrupted, v.refused)
	}
	return text
}
