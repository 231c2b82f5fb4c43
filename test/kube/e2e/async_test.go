package e2e

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// 500 calls of one second each are sent at once to a function without replicas, whose pods
// accept five at a time. Every call runs exactly once, no client gets an error, and the
// replicas follow the scaling formula.
func TestAsyncCallsRunOnce(t *testing.T) {
	r := asyncRelease(t)
	const (
		calls       = 500
		maxInflight = 5
		target      = 4
		highest     = 20
	)
	name := r.unused("async-load")
	f := r.deploy(t, functionSpec{
		Name: name, Env: map[string]string{"max_inflight": fmt.Sprint(maxInflight)},
		Labels: map[string]string{"faas_function": name,
			"com.openfaas.scale.type": "capacity", "com.openfaas.scale.target": fmt.Sprint(target),
			"com.openfaas.scale.min": "1", "com.openfaas.scale.max": fmt.Sprint(highest), "com.openfaas.scale.zero": "true"},
	})
	f.waitUntilZero(t)
	w := r.instances(t, 1)[0]
	mark := r.c.auditPosition(t)
	l := startCallRecorder(t, r.c, nil)
	load := &asyncLoad{f: f, recorder: l, urls: []string{r.service(t, "weir")}, clients: 16, calls: calls, ms: func(int) int { return 1000 }}
	stopSampling := f.sampleReplicas(w)
	load.start().wait(t)
	outcome, _ := load.expectAllSucceeded(t)
	samples := stopSampling()

	began, ended := l.counts()
	var last time.Time
	for n := range calls {
		a := outcome[n]
		if began[n] != 1 || ended[n] != 1 || a.Attempts != 1 {
			t.Errorf("call %d started %d times and finished %d times: %+v, want once", n, began[n], ended[n], a)
		}
		if a.Ended.After(last) {
			last = a.Ended
		}
	}
	series := fmt.Sprintf(`function_name="%s.%s"`, f.name, r.namespace)
	deliveries, refused := w.metric(t, "weir_async_deliveries_total", series), w.metric(t, "weir_async_refused_total", series)
	// A new pod has not measured yet how much memory a call takes, and accepts only a few
	// calls in its first seconds. That is not an overload.
	full := w.metric(t, "weir_pod_refusals_total", series) - w.metric(t, "weir_pod_refusals_total", series, `reason="memory"`)
	if deliveries < calls || full*100 >= deliveries {
		t.Errorf("%v of %v deliveries were rejected by a pod at its limit, want fewer than 1 %%", full, deliveries)
	}
	if n := w.metric(t, "gateway_function_invocation_total", series, `code="5`); n != 0 {
		t.Errorf("%v deliveries got a 5xx", n)
	}
	if n := w.metric(t, "queue_worker_messages_processed_total", series, `state="succeeded"`); n != calls {
		t.Errorf("queue_worker_messages_processed_total: %v succeeded, want %d", n, calls)
	}
	f.expectFormula(t, mark, target, highest)
	what := fmt.Sprintf("%d async calls of 1 s from zero, max_inflight %d, target %d, max %d", calls, maxInflight, target, highest)
	measured.add(what+": all got 200", fmt.Sprintf("each ran once; finished in %.1f s, sent in %s; ideal time with the pods as they started %.1f s, with all pods from the start %.1f s",
		last.Sub(load.from).Seconds(), ms(load.to.Sub(load.from)), samples.ideal(load.from, calls, maxInflight).Seconds(), float64(calls)/highest/maxInflight), "")
	measured.add(what+": rejected by a full pod", fmt.Sprintf("%v of %v deliveries; including rejections by new pods that did not know yet how much memory a call takes, %v", full, deliveries, refused), "< 1 %")
	measured.add(what+": requested replicas (started pods)", samples.String(), "")
}

// expectFormula fails the test if a change of the function's replicas since the
// audit position mark, starting from 0, does not follow from the numbers in its
// reason, or if weir never requested the maximum.
func (f *function) expectFormula(t *testing.T, mark int64, target float64, highest int) {
	t.Helper()
	most := 0
	for _, e := range f.recordedWrites(t, mark, 0) {
		t.Log(e)
		most = max(most, e.To)
		if e.Reason == firstRequest {
			continue
		}
		n := e.numbers(t)
		if n.min != 1 || n.max != highest || n.target != target*.9 {
			t.Errorf("%v: settings differ from the labels", e)
		}
		if err := e.checkFormula(n); err != nil {
			t.Error(err)
		}
	}
	if most != highest {
		t.Errorf("%d replicas were requested, want the maximum of %d", most, highest)
	}
}

// replicaSamples are the replicas of a function over time.
type replicaSamples struct {
	from time.Time
	all  []replicaSample
}

type replicaSample struct {
	at               time.Time
	requested, ready int
}

// sampleReplicas samples the replicas until the returned function is called.
func (f *function) sampleReplicas(w instance) (stop func() replicaSamples) {
	c := replicaSamples{from: time.Now()}
	done := make(chan struct{})
	var sampling sync.WaitGroup
	sampling.Go(func() {
		for {
			if s, err := w.status(f.name); err == nil {
				c.all = append(c.all, replicaSample{time.Now(), s.NumberRequested, s.NumberReady})
			}
			select {
			case <-time.After(100 * time.Millisecond):
			case <-done:
				return
			}
		}
	})
	return func() replicaSamples { close(done); sampling.Wait(); return c }
}

func (c replicaSamples) String() string {
	var b strings.Builder
	last := replicaSample{requested: -1}
	for _, p := range c.all {
		if p.requested != last.requested || p.ready != last.ready {
			fmt.Fprintf(&b, "%.1f s: %d (%d), ", p.at.Sub(c.from).Seconds(), p.requested, p.ready)
			last = p
		}
	}
	return strings.TrimSuffix(b.String(), ", ")
}

// ideal returns how long calls of one second take if every ready pod always runs as many as
// it accepts.
func (c replicaSamples) ideal(from time.Time, calls, maxInflight int) time.Duration {
	left, before := float64(calls), replicaSample{at: from}
	for _, p := range c.all {
		rate := float64(before.ready * maxInflight)
		finished := rate * p.at.Sub(before.at).Seconds()
		if finished >= left {
			break
		}
		left -= finished
		before = p
	}
	return before.at.Sub(from) + time.Duration(left/float64(max(1, before.ready*maxInflight))*float64(time.Second))
}

// weir is killed with kill -9, or its pod is deleted and the next pod gets its volume.
// Meanwhile calls are waiting, running and due for another attempt, a pod of the function
// shuts down, and clients continue to send calls. Every acknowledged call is processed.
func TestAsyncCallsSurviveRestarts(t *testing.T) {
	r := asyncRelease(t)
	hows := []string{"kill -9", "kubectl delete pod"}
	for _, how := range shortOrLong(hows, []string{hows[0], hows[1], hows[0], hows[1], hows[0], hows[0]}) {
		t.Run(how, func(t *testing.T) { testAsyncRestart(t, r, how) })
	}
}

const (
	// One of retriedEvery calls needs a second attempt, and one of longEvery runs
	// longer than the others.
	retriedEvery, longEvery = 5, 16
)

// rejectFirstAttempt is the status of an attempt: 503 for the first one of
// every call that needs a second.
func rejectFirstAttempt(n, times int) int {
	if n%retriedEvery == 0 && times == 1 {
		return http.StatusServiceUnavailable
	}
	return http.StatusOK
}

func callDuration(n int) int {
	if n%longEvery == 1 {
		return 3_000
	}
	return 300
}

func testAsyncRestart(t *testing.T, r *release, how string) {
	const pods = 2
	f := r.deploy(t, functionWithRetries(r.unused("crash"), pods))
	f.waitForReplicas(t, pods)
	load := (&asyncLoad{f: f, recorder: startCallRecorder(t, r.c, rejectFirstAttempt), urls: []string{r.service(t, "weir")}, clients: 4, ms: callDuration, pause: 200 * time.Millisecond}).start()
	w := r.instances(t, 1)[0]
	var at map[string]int
	eventually(t, "there are waiting and running calls, and calls that will be attempted again", func() (err error) {
		at, err = load.countStates(w.url)
		if err == nil && (at["queued"] == 0 || at["running"] == 0 || at["retrying"] == 0) {
			err = fmt.Errorf("%v", at)
		}
		return err
	})
	all, err := f.pods()
	if err != nil {
		t.Fatal(err)
	}
	r.c.k(t, "-n", r.namespace, "delete", "pod", all[0].Metadata.Name, "--wait=false")
	begin := time.Now()
	if how == "kill -9" {
		r.c.podKill(t, r.namespace, w.name)
	} else {
		r.c.k(t, "-n", r.namespace, "delete", "pod", w.name, "--timeout", waitTimeout.String())
	}
	load.waitForMore(t, 1)
	downtime := time.Since(begin)
	load.waitForMore(t, 10)
	r.instances(t, 1)
	load.stop(t)
	outcome, repeated := load.expectAllSucceeded(t)
	again := 0
	for _, a := range outcome {
		if a.Attempts > 1 {
			again++
		}
	}
	if again < len(outcome)/retriedEvery/2 {
		t.Errorf("%d of %d calls needed another attempt, want one in %d", again, len(outcome), retriedEvery)
	}
	measured.add(how+" of weir with its volume, with calls "+fmt.Sprint(at)[len("map"):],
		fmt.Sprintf("%d acknowledged, 0 lost, %d ran more than once; calls accepted again after %s, not accepted meanwhile: %v", len(outcome), repeated, ms(downtime), load.notAccepted), "0 lost")
}

// functionWithRetries is a function with a fixed number of pods whose failed
// calls are attempted again after 3 s.
func functionWithRetries(name string, pods int) functionSpec {
	d := neverIdle(name, pods)
	d.Annotations["weir/zero-after"] = "1h" // no call arrives before the pods are ready
	d.Env = map[string]string{"max_inflight": "2"}
	d.Annotations["weir/retry-min-wait"], d.Annotations["weir/retry-jitter"] = "3s", "none"
	return d
}

// Two instances of weir share the calls through a NATS server, and one of them is killed.
func TestAsyncCallsThroughNATS(t *testing.T) {
	c := requireNode(t)
	r := c.installWithNATS(t, "async-nats")
	instances := r.instances(t, 2)
	const calls, pods = 200, 4
	f := r.deploy(t, functionWithRetries("shared", pods))
	f.waitForReplicas(t, pods)
	load := (&asyncLoad{f: f, recorder: startCallRecorder(t, c, rejectFirstAttempt), urls: urls(instances), clients: 8, calls: calls, ms: callDuration}).start()
	load.waitForMore(t, calls/2)
	for _, w := range instances {
		eventually(t, w.name+" delivers calls", func() error {
			if w.metric(t, "weir_async_deliveries_total", f.name+"."+r.namespace) == 0 {
				return errors.New("none")
			}
			return nil
		})
	}
	c.podKill(t, r.namespace, instances[0].name)
	load.wait(t)
	r.instances(t, 2)
	outcome, repeated := load.expectAllSucceeded(t)
	var last time.Time
	for _, a := range outcome {
		if a.Ended.After(last) {
			last = a.Ended
		}
	}
	measured.add(fmt.Sprintf("%d async calls through two instances of weir and NATS, one of them killed -9", calls),
		fmt.Sprintf("all got 200 in %.1f s, %d ran more than once; not accepted at first: %v", last.Sub(load.from).Seconds(), repeated, load.notAccepted), "0 lost")
}

const (
	natsUser = "weir"
	natsPort = 8080 // release.service expects this port
)

// installWithNATS installs two instances of weir that store calls in a NATS server.
func (c *cluster) installWithNATS(t *testing.T, prefix string) *release {
	t.Helper()
	r := &release{c: c, namespace: c.namespace(t, prefix)}
	r.podLogs = followPodLogs(c, r.namespace)
	r.saveAllLogsOnFailure(t)
	r.nats(t)
	r.helm(t, "install", "store.nats.url="+strings.Replace(r.service(t, "nats"), "http:", "nats:", 1),
		"store.nats.user="+natsUser, "store.nats.secret=nats", "store.nats.keys.password=password")
	return r
}

// nats deploys a NATS server with JetStream, and the secret with its password.
func (r *release) nats(t *testing.T) {
	t.Helper()
	const secret = "async-password"
	r.c.k(t, "-n", r.namespace, "create", "secret", "generic", "nats", "--from-literal=password="+secret)
	d := functionSpec{Name: "nats", Image: "nats", Replicas: 1, Memory: "256Mi", Patch: func(d map[string]any) {
		c := container(d)
		c["args"] = []string{"--port", fmt.Sprint(natsPort), "--user", natsUser, "--pass", secret, "--jetstream", "--store_dir", "/tmp"}
		c["readinessProbe"] = map[string]any{"tcpSocket": map[string]any{"port": natsPort}, "periodSeconds": 1}
	}}
	type m = map[string]any
	text, err := json.Marshal(m{"apiVersion": "v1", "kind": "List", "items": []m{
		d.manifest(r.c),
		{"apiVersion": "v1", "kind": "Service", "metadata": m{"name": d.Name}, "spec": m{"selector": m{"app": d.Name}, "ports": []m{{"port": natsPort}}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	r.c.apply(t, r.namespace, string(text))
	r.c.k(t, "-n", r.namespace, "rollout", "status", "deployment/"+d.Name, "--timeout", waitTimeout.String())
}

// Only one instance of weir can use a volume. The chart rejects more replicas; a second
// replica that is created by hand logs why it does not serve and what to do.
func TestEmbeddedStoreAllowsOneReplica(t *testing.T) {
	c := requireNode(t)
	for values, advice := range map[string]string{
		"store.embedded=true,replicas=2":                      "set replicas to 1, or store.embedded to false and store.nats.url to a NATS server",
		"store.embedded=true,store.nats.url=nats://nats:4222": "set only one of them",
	} {
		if out, err := c.tryHelm("template", "weir", root+"/chart", "--kube-version", "1.35", "--set", values); err == nil || !strings.Contains(out, advice) {
			t.Errorf("helm template --set %s: %v, %q, want an error with %q", values, err, out, advice)
		}
	}
	r := c.installWithEmbeddedStore(t, "async-two")
	first := r.instances(t, 1)[0]
	f := r.deploy(t, scaleToZero("kept", nil))
	r.volume(t, "data-weir-1")
	c.k(t, "-n", r.namespace, "scale", "statefulset", "weir", "--replicas=2")
	// The second instance waits for a minute until the first one has stopped.
	eventually(t, "the second instance exits", func() error {
		text := r.podLogs.since(nil)["weir-1.0.log"]
		for _, part := range []string{"but others of release", "run one instance (chart: store.embedded), or store calls in WEIR_NATS_URL"} {
			if !strings.Contains(text, part) {
				return fmt.Errorf("%q is not in the log of weir-1:\n%s", part, text)
			}
		}
		return nil
	})
	c.k(t, "-n", r.namespace, "scale", "statefulset", "weir", "--replicas=1")
	r.instances(t, 1)
	l := startCallRecorder(t, c, nil)
	load := (&asyncLoad{f: f, recorder: l, urls: []string{first.url}, clients: 1, calls: 3, ms: func(int) int { return 0 }}).start()
	load.wait(t)
	load.expectAllSucceeded(t)
}

// An instance of weir with a volume runs where Pod Security `restricted` is enforced, and
// can write to nothing but the volume.
func TestEmbeddedStoreIsRestricted(t *testing.T) {
	r := asyncRelease(t)
	processes := r.c.processes(t, r.namespace, "weir")
	if len(processes) == 0 {
		t.Error("no process of weir")
	}
	for _, p := range processes {
		if p.program != "/weir" {
			t.Errorf("process %d is %s", p.pid, p.program)
		}
		for _, violation := range p.violations(t, "/var/lib/weir") {
			t.Errorf("process %d: %s", p.pid, violation)
		}
	}
}

// sharedAsyncRelease stores calls on its own volume, in a namespace where Pod
// Security `restricted` is enforced.
var sharedAsyncRelease *release

func asyncRelease(t *testing.T) *release {
	t.Helper()
	c := requireNode(t)
	if sharedAsyncRelease == nil {
		r := c.installWithEmbeddedStore(t, "async")
		sharedAsyncRelease = r.share()
		return r
	}
	sharedAsyncRelease.instances(t, 1)
	sharedAsyncRelease.saveAllLogsOnFailure(t)
	return sharedAsyncRelease
}

// installWithEmbeddedStore installs one instance of weir that stores calls on a volume.
func (c *cluster) installWithEmbeddedStore(t *testing.T, prefix string, values ...string) *release {
	t.Helper()
	r := &release{c: c, namespace: c.namespace(t, prefix), single: true}
	r.podLogs = followPodLogs(c, r.namespace)
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	r.saveAllLogsOnFailure(t)
	r.volume(t, "data-weir-0")
	r.helm(t, "install", append(values, "store.embedded=true")...)
	r.instances(t, 1)
	return r
}

// volume creates a PersistentVolume for a claim of the release from a directory of
// the node, which has no provisioner. root owns the directory; the kubelet gives
// it to the pod's group.
func (r *release) volume(t *testing.T, claim string) {
	t.Helper()
	name := r.namespace + "-" + claim
	dir := filepath.Join(r.c.dir, "volumes", name)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	var nodes struct {
		Items []struct {
			Metadata struct{ Labels map[string]string }
		}
	}
	if err := r.c.get("/api/v1/nodes", &nodes); err != nil {
		t.Fatal(err)
	}
	const host = "kubernetes.io/hostname"
	type m = map[string]any
	text, err := json.Marshal(m{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": m{"name": name}, "spec": m{
		"capacity": m{"storage": "10Gi"}, "accessModes": []string{"ReadWriteOnce"}, "persistentVolumeReclaimPolicy": "Retain",
		"local": m{"path": dir}, "claimRef": m{"namespace": r.namespace, "name": claim},
		"nodeAffinity": m{"required": m{"nodeSelectorTerms": []m{{"matchExpressions": []m{
			{"key": host, "operator": "In", "values": []string{nodes.Items[0].Metadata.Labels[host]}}}}}}},
	}})
	if err != nil {
		t.Fatal(err)
	}
	r.c.volumes = append(r.c.volumes, name)
	r.c.apply(t, r.namespace, string(text))
}

// A callRecorder is an HTTP server to which functions report the start and end
// of each call, so that no pod failure hides one.
type callRecorder struct {
	url string
	// respond is the status of the n-th attempt of a call; nil means 200.
	respond func(call, times int) int

	mu           sync.Mutex
	began, ended map[int]int
}

func startCallRecorder(t *testing.T, c *cluster, respond func(call, times int) int) *callRecorder {
	t.Helper()
	in, err := net.Listen("tcp", net.JoinHostPort(c.nodeIP(t), "0"))
	if err != nil {
		t.Fatal(err)
	}
	l := &callRecorder{url: "http://" + in.Addr().String(), respond: respond, began: map[int]int{}, ended: map[int]int{}}
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{call}/{what}", l.record)
	server := &http.Server{Handler: mux}
	go server.Serve(in)
	t.Cleanup(func() { server.Close() })
	return l
}

func (l *callRecorder) record(w http.ResponseWriter, r *http.Request) {
	call, err := strconv.Atoi(r.PathValue("call"))
	if err != nil {
		http.NotFound(w, r)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch r.PathValue("what") {
	case "begin":
		l.began[call]++
		if l.respond != nil {
			w.WriteHeader(l.respond(call, l.began[call]))
		}
	case "end":
		l.ended[call]++
	}
}

// counts returns how often each call started and finished.
func (l *callRecorder) counts() (began, ended map[int]int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return maps.Clone(l.began), maps.Clone(l.ended)
}

// An asyncLoad is a number of clients that send asynchronous calls. They repeat each call
// until weir acknowledges it.
type asyncLoad struct {
	f        *function
	recorder *callRecorder
	urls     []string
	clients  int
	calls    int             // total number; 0: until stopped
	ms       func(n int) int // duration of a call in milliseconds
	pause    time.Duration   // between two calls of a client
	client   http.Client

	all     sync.WaitGroup
	next    atomic.Int64
	stopped atomic.Bool

	mu          sync.Mutex
	accepted    map[int]string // URL path of the status of each acknowledged call
	notAccepted map[string]int // reasons of calls that were not accepted
	errors      []error
	from, to    time.Time // first call sent, last call acknowledged
}

func (f *asyncLoad) start() *asyncLoad {
	f.accepted, f.notAccepted, f.from = map[int]string{}, map[string]int{}, time.Now()
	f.client = http.Client{Timeout: 20 * time.Second, Transport: &http.Transport{
		DialContext: (&net.Dialer{Timeout: 2 * time.Second}).DialContext, MaxIdleConnsPerHost: f.clients,
	}}
	for i := range f.clients {
		f.all.Go(func() {
			for tries := i; !f.stopped.Load(); time.Sleep(f.pause) {
				n := int(f.next.Add(1) - 1)
				if f.calls > 0 && n >= f.calls {
					return
				}
				for end := time.Now().Add(waitTimeout); ; tries++ {
					where, why := f.send(f.urls[tries%len(f.urls)], n)
					if f.recordResult(n, where, why, time.Now().After(end)) {
						break
					}
					time.Sleep(50 * time.Millisecond)
				}
			}
		})
	}
	return f
}

// body differs for every call.
func (f *asyncLoad) body(n int) []byte { return randomBody(int64(n), 1000) }

// send sends a call once. It returns the URL path of the call's status, or a
// notAcceptedError if weir did not acknowledge it.
func (f *asyncLoad) send(base string, n int) (where string, why error) {
	report := url.QueryEscape(fmt.Sprintf("%s/%d", f.recorder.url, n))
	req, err := http.NewRequest(http.MethodPost, fmt.Sprintf("%s/async-function/%s?ms=%d&report=%s", base, f.f.name, f.ms(n), report), bytes.NewReader(f.body(n)))
	if err != nil {
		return "", &notAcceptedError{unexpected: true, what: err.Error()}
	}
	req.Header.Set("Idempotency-Key", fmt.Sprintf("%d-%d", f.from.UnixNano(), n))
	resp, err := f.client.Do(req)
	if err != nil {
		return "", &notAcceptedError{what: "no response"}
	}
	resp.Body.Close()
	switch where := resp.Header.Get("Location"); {
	case resp.StatusCode == http.StatusAccepted && strings.HasPrefix(where, "/async-call/"):
		return where, nil
	case resp.StatusCode == http.StatusServiceUnavailable && resp.Header.Get("Retry-After") != "":
		return "", &notAcceptedError{what: resp.Status}
	}
	return "", &notAcceptedError{unexpected: true, what: fmt.Sprintf("%s, Location %q, Retry-After %q", resp.Status, resp.Header.Get("Location"), resp.Header.Get("Retry-After"))}
}

// notAcceptedError is the reason why a call must be sent again.
type notAcceptedError struct {
	what       string
	unexpected bool // it must not happen
}

func (e *notAcceptedError) Error() string { return e.what }

// recordResult records the result of sending call n. It returns false if the call must be sent
// again.
func (f *asyncLoad) recordResult(n int, where string, why error, late bool) (done bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	var rejected *notAcceptedError
	switch {
	case !errors.As(why, &rejected):
		f.accepted[n], f.to = where, time.Now()
		return true
	case late || rejected.unexpected:
		f.errors = append(f.errors, fmt.Errorf("call %d: %w", n, why))
		return late
	}
	f.notAccepted[rejected.what]++
	return false
}

// acceptedCalls are the acknowledged calls with the URL path of each one's
// status.
func (f *asyncLoad) acceptedCalls() map[int]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return maps.Clone(f.accepted)
}

// waitForMore waits until n more calls have been acknowledged.
func (f *asyncLoad) waitForMore(t *testing.T, n int) {
	t.Helper()
	goal := len(f.acceptedCalls()) + n
	eventually(t, fmt.Sprintf("%d more calls are accepted", n), func() error {
		if got := len(f.acceptedCalls()); got < goal {
			f.mu.Lock()
			defer f.mu.Unlock()
			return fmt.Errorf("%d of %d; not accepted: %v", got, goal, f.notAccepted)
		}
		return nil
	})
}

// stop stops the clients after the call that each one is sending.
func (f *asyncLoad) stop(t *testing.T) {
	t.Helper()
	f.stopped.Store(true)
	f.wait(t)
}

func (f *asyncLoad) wait(t *testing.T) {
	t.Helper()
	f.all.Wait()
	const shown = 10
	for _, err := range f.errors[:min(shown, len(f.errors))] {
		t.Error(err)
	}
}

// A callStatus is the JSON of /async-call/ID.
type callStatus struct {
	ID, State, Reason string
	Code, Attempts    int
	Result            *struct{ Body []byte }
	Accepted, Ended   time.Time
}

func (a callStatus) final() bool {
	return slices.Contains([]string{"succeeded", "failed", "dead", unknownCall}, a.State)
}

// unknownCall is the state of a call that weir does not know.
const unknownCall = "unknown"

// getCall reads the status of a call.
func getCall(base, where string) (a callStatus, err error) {
	resp, text, err := tryDo(http.MethodGet, base+where, nil)
	if err != nil {
		return a, err
	}
	switch resp.StatusCode {
	case http.StatusOK:
	case http.StatusNotFound:
		return callStatus{State: unknownCall, Reason: text}, nil
	default:
		return a, fmt.Errorf("%s: %s: %.200q", where, resp.Status, text)
	}
	return a, json.Unmarshal([]byte(text), &a)
}

// countStates reads the status of every call and counts them by state.
func (f *asyncLoad) countStates(base string) (map[string]int, error) {
	all := map[string]int{}
	for _, where := range f.acceptedCalls() {
		a, err := getCall(base, where)
		if err != nil {
			return all, err
		}
		all[a.State]++
	}
	return all, nil
}

// expectAllSucceeded waits until every instance reports a final state for every
// acknowledged call. It fails the test for calls that did not return their own
// body with 200, or that no handler finished. repeated counts the calls that a
// handler started again although their first attempt had succeeded.
func (f *asyncLoad) expectAllSucceeded(t *testing.T) (outcome map[int]callStatus, repeated int) {
	t.Helper()
	outcome = map[int]callStatus{}
	calls := f.acceptedCalls()
	for n, where := range calls {
		for _, base := range f.urls {
			eventually(t, fmt.Sprintf("call %d, %s, ends", n, where), func() error {
				a, err := getCall(base, where)
				if outcome[n] = a; err == nil && !a.final() {
					err = fmt.Errorf("%s: %+v", base, a)
				}
				return err
			})
			a := outcome[n]
			if a.State != "succeeded" || a.Code != http.StatusOK || a.Result == nil || !bytes.Equal(a.Result.Body, f.body(n)) {
				t.Errorf("call %d, %s: %+v, want state succeeded, code 200 and its own body", n, where, a)
			}
		}
	}
	began, ended := f.recorder.counts()
	for n, where := range calls {
		if ended[n] == 0 {
			t.Errorf("call %d, %s, was acknowledged but never finished", n, where)
		}
		if began[n] > 1 && (f.recorder.respond == nil || f.recorder.respond(n, began[n]-1) == http.StatusOK) {
			repeated++
		}
	}
	return outcome, repeated
}

// metric returns the sum of the samples of a metric whose lines contain all of
// the given texts.
func (w instance) metric(t *testing.T, name string, with ...string) (sum float64) {
	t.Helper()
	_, text := do(t, http.MethodGet, w.metrics+"/metrics", nil)
next:
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, name+"{") && !strings.HasPrefix(line, name+" ") {
			continue
		}
		for _, part := range with {
			if !strings.Contains(line, part) {
				continue next
			}
		}
		v, err := strconv.ParseFloat(strings.TrimSpace(line[strings.LastIndex(line, " ")+1:]), 64)
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		sum += v
	}
	return sum
}
