package e2e

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"strings"
	"testing"
	"time"
)

const (
	coldRuns = 10
	// Limits for weir's share of a cold start.
	scaleBound     = 20 * time.Millisecond
	firstByteBound = 50 * time.Millisecond
	// probeEvery is the probe interval for the pod without weir.
	probeEvery = 2 * time.Millisecond
)

// A coldStart is the timing of one cold start, measured from the moment a
// client needs the pod.
type coldStart struct {
	written, accepted  time.Duration // the API server received the Scale write, and responded
	running            time.Duration // the handler's process started
	address            time.Duration // the pod's address is in its status
	started, responded time.Duration // from weir's metrics: a pod was ready, first byte of the response
	ready              time.Duration // Ready condition
	firstByte          time.Duration // first byte at the client
}

// weir adds little to the time that Kubernetes needs to start a pod: it writes the Scale at
// once, and sends the request as soon as the pod responds to a probe. Each run starts without a
// pod or endpoint. For comparison, the test scales the same Deployment through the API server
// and probes its pod continuously.
func TestColdStart(t *testing.T) {
	requireNode(t)
	r := sharedRelease(t)
	f := r.deploy(t, scaleToZero("cold", nil).withoutDrainDelay())
	var throughWeir, direct []coldStart
	for range coldRuns { // alternating, so that both see the same load on the machine
		f.waitUntilZero(t)
		throughWeir = append(throughWeir, f.wakeOnce(t))
		f.scale(t, 0)
		f.waitUntilZero(t)
		direct = append(direct, f.wakeDirectly(t))
		f.scale(t, 0)
	}
	show := func(name string, of []coldStart, column func(coldStart) time.Duration) time.Duration {
		var all []time.Duration
		for _, c := range of {
			all = append(all, column(c))
		}
		var each strings.Builder
		for _, d := range all {
			fmt.Fprintf(&each, "%6.0f", d.Seconds()*1e3)
		}
		t.Logf("%-34s median %s  runs [ms]%s", name, ms(quantile(all, .5)), each.String())
		return quantile(all, .5)
	}
	written := show("t0 → write at the API server", throughWeir, func(c coldStart) time.Duration { return c.written })
	accepted := show("t0 → write accepted", throughWeir, func(c coldStart) time.Duration { return c.accepted })
	running := show("t0 → handler's process started", throughWeir, func(c coldStart) time.Duration { return c.running })
	address := show("t0 → address known", throughWeir, func(c coldStart) time.Duration { return c.address })
	started := show("t0 → pod ready (weir)", throughWeir, func(c coldStart) time.Duration { return c.started })
	ready := show("t0 → Ready condition", throughWeir, func(c coldStart) time.Duration { return c.ready })
	whole := show("t0 → first byte (client)", throughWeir, func(c coldStart) time.Duration { return c.firstByte })
	last := show("pod ready → first byte (weir)", throughWeir, func(c coldStart) time.Duration { return c.responded - c.started })
	show("without weir: t0 → handler's process started", direct, func(c coldStart) time.Duration { return c.running })
	directAddress := show("without weir: t0 → address known", direct, func(c coldStart) time.Duration { return c.address })
	directFirstByte := show("without weir: t0 → first byte", direct, func(c coldStart) time.Duration { return c.firstByte })
	if accepted > scaleBound {
		t.Errorf("t0 → Scale write accepted: median %v, want at most %v", accepted, scaleBound)
	}
	if last > firstByteBound {
		t.Errorf("pod ready → first byte: median %v, want at most %v", last, firstByteBound)
	}
	runs := fmt.Sprintf("median of %d", coldRuns)
	measured.add("cold start, "+runs+": t0 → Scale write at the API server, accepted (audit log)", ms(written)+", "+ms(accepted), "≤ "+ms(scaleBound))
	measured.add("t0 → process started, address known, pod ready, Ready condition", ms(running)+", "+ms(address)+", "+ms(started)+", "+ms(ready), "")
	measured.add("pod ready → first byte (gateway's metrics)", ms(last), "≤ "+ms(firstByteBound))
	measured.add("t0 → first byte, through weir; without weir: address known, first byte", ms(whole)+"; "+ms(directAddress)+", "+ms(directFirstByte), "")
}

// withoutDrainDelay lets pods exit without the delay that Services need to
// notice.
func (f functionSpec) withoutDrainDelay() functionSpec {
	f.Env = map[string]string{"healthcheck_interval": "0s"}
	return f
}

func (f *function) wakeOnce(t *testing.T) (c coldStart) {
	t.Helper()
	if n := f.endpoints(t); n != 0 {
		t.Fatalf("%d endpoints before", n)
	}
	w := f.r.instances(t, 2)[0]
	before := w.wakes(t)
	seen := f.watch(t)
	mark, begin := f.r.c.auditPosition(t), time.Now()
	header := f.firstByte(t, w.url+f.path(), begin, &c.firstByte)
	after := w.wakes(t)
	c.started, c.responded = after.started-before.started, after.firstByte-before.firstByte
	if after.n != before.n+1 {
		t.Fatalf("%d wakes by %s, want 1", after.n-before.n, w.name)
	}
	c.running = processStart(t, header).Sub(begin)
	if c.running < 0 {
		t.Fatalf("the response came from %s, which was running before", header.Get("X-Pod"))
	}
	for _, w := range f.replicaWrites(t, mark, 0) {
		if w.Old == 0 && w.New > 0 && w.Done {
			c.written, c.accepted = w.RequestReceivedTimestamp.Sub(begin), w.StageTimestamp.Sub(begin)
		}
	}
	if c.accepted == 0 {
		t.Fatal("no Scale write from zero in the audit log")
	}
	c.address, c.ready = seen.address(t).at.Sub(begin), seen.ready(t).Sub(begin)
	return c
}

// wakeDirectly scales the Deployment itself and sends requests to its pod until it
// responds.
func (f *function) wakeDirectly(t *testing.T) (c coldStart) {
	t.Helper()
	seen := f.watch(t)
	begin := time.Now()
	if err := f.r.c.put("/apis/apps/v1/namespaces/"+f.r.namespace+"/deployments/"+f.name+"/scale", map[string]any{
		"apiVersion": "autoscaling/v1", "kind": "Scale",
		"metadata": map[string]string{"name": f.name, "namespace": f.r.namespace}, "spec": map[string]int{"replicas": 1},
	}); err != nil {
		t.Fatal(err)
	}
	c.accepted = time.Since(begin)
	where := seen.address(t)
	c.address = where.at.Sub(begin)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 500 * time.Millisecond}
	for end := time.Now().Add(waitTimeout); ; time.Sleep(probeEvery) {
		if time.Now().After(end) {
			t.Fatalf("pod at %s does not respond", where.ip)
		}
		resp, err := client.Get("http://" + where.ip + ":8080/")
		if err != nil {
			continue
		}
		at := time.Since(begin)
		resp.Body.Close()
		if resp.StatusCode == http.StatusOK {
			c.firstByte, c.running = at, processStart(t, resp.Header).Sub(begin)
			return c
		}
	}
}

// firstByte sends one request and stores the time from begin to the first byte
// of the response in took.
func (f *function) firstByte(t *testing.T, url string, begin time.Time, took *time.Duration) http.Header {
	t.Helper()
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{
		GotFirstResponseByte: func() { *took = time.Since(begin) },
	})
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := plainClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%s: %s: %.200q: %v", url, resp.Status, body, err)
	}
	return resp.Header
}

// processStart returns the start time of the process that sent a response.
func processStart(t *testing.T, header http.Header) time.Time {
	t.Helper()
	at, err := time.Parse(time.RFC3339Nano, header.Get("X-Started"))
	if err != nil {
		t.Fatal(err)
	}
	return at
}

// wakes are the totals of an instance's wake-up histograms.
type wakes struct {
	n                  int
	started, firstByte time.Duration
}

func (w instance) wakes(t *testing.T) wakes {
	t.Helper()
	m := w.scrape(t)
	seconds := func(name string) time.Duration {
		return time.Duration(m["weir_wake_"+name+"_seconds_sum"] * float64(time.Second))
	}
	return wakes{int(m["weir_wake_first_byte_seconds_count"]), seconds("started"), seconds("first_byte")}
}

// scrape returns all samples of an instance's /metrics, by name and labels as
// written.
func (w instance) scrape(t *testing.T) map[string]float64 {
	t.Helper()
	resp, err := plainClient.Get(w.metrics + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	values := map[string]float64{}
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		line := lines.Text()
		end := strings.LastIndexByte(line, ' ')
		if end < 0 || line[0] == '#' {
			continue
		}
		if v, err := strconv.ParseFloat(line[end+1:], 64); err == nil {
			values[line[:end]] = v
		}
	}
	return values
}

// A podWatch reports when the first pod of a function gets its address and
// becomes ready.
type podWatch struct {
	addressed chan podAddress
	readied   chan time.Time
}

type podAddress struct {
	at time.Time
	ip string
}

// watch starts to watch the function's pods; there must be none.
func (f *function) watch(t *testing.T) podWatch {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	path := "/api/v1/namespaces/" + f.r.namespace + "/pods?labelSelector=app%3D" + f.name
	var now object
	if err := f.r.c.get(path, &now); err != nil {
		t.Fatal(err)
	}
	url := f.r.c.server + path + "&watch=1&resourceVersion=" + now.Metadata.ResourceVersion
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := f.r.c.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	w := podWatch{make(chan podAddress, 1), make(chan time.Time, 1)}
	go func() {
		defer cancel()
		defer resp.Body.Close()
		var addressed, readied bool
		for events := json.NewDecoder(resp.Body); ; {
			var e struct{ Object pod }
			if err := events.Decode(&e); err != nil {
				if ctx.Err() == nil {
					t.Errorf("watch pods of %s: %v", f.name, err)
				}
				return
			}
			if !addressed && e.Object.Status.PodIP != "" {
				addressed = true
				w.addressed <- podAddress{time.Now(), e.Object.Status.PodIP}
			}
			if !readied && e.Object.ready() {
				readied = true
				w.readied <- time.Now()
				return
			}
		}
	}()
	return w
}

func (w podWatch) address(t *testing.T) podAddress {
	t.Helper()
	select {
	case p := <-w.addressed:
		return p
	case <-time.After(waitTimeout):
		t.Fatal("no pod got an address")
		return podAddress{}
	}
}

func (w podWatch) ready(t *testing.T) time.Time {
	t.Helper()
	select {
	case at := <-w.readied:
		return at
	case <-time.After(waitTimeout):
		t.Fatal("no pod became Ready")
		return time.Time{}
	}
}

// put sends an object to a path of the API server.
func (c *cluster) put(path string, object any) error {
	text, err := json.Marshal(object)
	if err != nil {
		return err
	}
	req, err := http.NewRequest(http.MethodPut, c.server+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	resp, err := c.client.Do(req)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if body, _ := io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
		return fmt.Errorf("PUT %s: %s: %.200s", path, resp.Status, body)
	}
	return nil
}
