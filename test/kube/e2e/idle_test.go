package e2e

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"
)

// An activity prevents a function from becoming idle until the channel is closed or its
// requests have ended. It returns the time of the end.
type activity func(f *function, weir string, until <-chan struct{}) (ended time.Time, err error)

// A function scales to zero only when it is idle. Each function of this test except the first
// one is active for longer than zero-after in a different way, and scales to zero afterwards.
// The first one is idle: when it has scaled to zero twice, the others must still have replicas.
func TestScaleToZeroOnlyWhenIdle(t *testing.T) {
	c := requireNode(t)
	r := sharedRelease(t)
	const after = 5 * time.Second
	weir := r.service(t, "weir")
	activities := map[string]activity{
		"idle":    oneCall,
		"call":    longCall,
		"socket":  openSocket,
		"stream":  openStream,
		"regular": regularCalls,
		"direct":  directCalls,
	}
	fns := map[string]*function{}
	for name := range activities {
		f := r.deploy(t, scaleToZero("active-"+name, map[string]string{"weir/zero-after": after.String(), "weir/max": "1"}))
		fns[name] = f
	}
	marks := map[string]int64{}
	released := make(chan struct{})
	type ending struct {
		at  time.Time
		err error
	}
	ended := map[string]chan ending{}
	for name, f := range fns {
		f.waitUntilZero(t)
		marks[name] = c.auditPosition(t)
		ended[name] = make(chan ending, 1)
		act := activities[name]
		go func(end chan<- ending) {
			at, err := act(f, weir, released)
			end <- ending{at, err}
		}(ended[name])
	}
	for name, f := range fns {
		eventually(t, name+" has a replica", func() error {
			if n, err := f.replicas(); err != nil || n != 1 {
				return fmt.Errorf("%d replicas: %v", n, err)
			}
			return nil
		})
	}
	// The idle function scales to zero twice, which takes more than twice
	// zero-after.
	fns["idle"].waitUntilZero(t)
	if _, err := oneCall(fns["idle"], weir, nil); err != nil {
		t.Error(err)
	}
	fns["idle"].waitUntilZero(t)
	close(released)
	var soonest, latest time.Duration
	for name, f := range fns {
		var end ending
		select {
		case end = <-ended[name]:
		case <-time.After(waitTimeout):
			t.Fatalf("%s does not end", name)
		}
		if end.err != nil {
			t.Errorf("%s: %v", name, end.err)
		}
		if name == "idle" {
			continue
		}
		f.waitUntilZero(t)
		for _, w := range f.replicaWrites(t, marks[name], 0) {
			if !w.Done || w.New > 0 {
				continue
			}
			later := w.StageTimestamp.Sub(end.at)
			t.Logf("%s scaled to zero %.1f s after its last request: %v", name, later.Seconds(), w)
			if later < after {
				t.Errorf("%s was scaled to zero too soon, %v after its last request: %v", name, later, w)
			}
			if soonest == 0 || later < soonest {
				soonest = later
			}
			latest = max(latest, later)
		}
	}
	measured.add("scaled to zero after a long call, a WebSocket, an event stream, regular calls, and calls that bypass weir; zero-after "+after.String(),
		fmt.Sprintf("%.1f to %.1f s after the last activity", soonest.Seconds(), latest.Seconds()), "≥ "+after.String())
}

func oneCall(f *function, weir string, _ <-chan struct{}) (ended time.Time, err error) {
	err = expectHello(weir + f.path())
	return time.Now(), err
}

func expectHello(url string) error {
	resp, err := plainClient.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err == nil && (resp.StatusCode != http.StatusOK || string(body) != "hello\n") {
		err = fmt.Errorf("%s: %s: %.200q", url, resp.Status, body)
	}
	return err
}

// longCall takes longer than zero-after.
func longCall(f *function, weir string, _ <-chan struct{}) (ended time.Time, err error) {
	err = expectHello(weir + f.path() + "?ms=20000")
	return time.Now(), err
}

// openStream reads an event stream with one event every 4 s.
func openStream(f *function, weir string, _ <-chan struct{}) (ended time.Time, err error) {
	resp, err := plainClient.Get(weir + f.path() + "/sse?n=6&ms=4000")
	if err != nil {
		return ended, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if n := strings.Count(string(body), "data: "); err == nil && n != 6 {
		err = fmt.Errorf("%d events, want 6", n)
	}
	return time.Now(), err
}

// openSocket keeps a silent WebSocket open until the channel is closed.
func openSocket(f *function, weir string, until <-chan struct{}) (ended time.Time, err error) {
	conn, err := net.DialTimeout("tcp", strings.TrimPrefix(weir, "http://"), 10*time.Second)
	if err != nil {
		return ended, err
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.1\r\nHost: weir\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n", f.path())
	in := bufio.NewReader(conn)
	conn.SetDeadline(time.Now().Add(waitTimeout))
	resp, err := http.ReadResponse(in, nil)
	if err != nil {
		return ended, err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return ended, fmt.Errorf("upgrade: %s", resp.Status)
	}
	<-until
	conn.SetDeadline(time.Now().Add(waitTimeout))
	const text = "still open"
	if _, err := io.WriteString(conn, text); err != nil {
		return ended, err
	}
	got := make([]byte, len(text))
	if _, err := io.ReadFull(in, got); err != nil || string(got) != text {
		return ended, fmt.Errorf("response on the WebSocket: %q: %w", got, err)
	}
	return time.Now(), nil
}

// regularCalls sends a request every two seconds.
func regularCalls(f *function, weir string, until <-chan struct{}) (ended time.Time, err error) {
	url := weir + f.path()
	return repeat(until, func() error { return expectHello(url) })
}

// directCalls sends requests directly to the pod. weir knows of them only through the pod's
// metrics.
func directCalls(f *function, weir string, until <-chan struct{}) (ended time.Time, err error) {
	if _, err := oneCall(f, weir, nil); err != nil { // starts the pod
		return ended, err
	}
	pods, err := f.pods()
	if err != nil {
		return ended, err
	}
	url := "http://" + pods[0].Status.PodIP + ":8080/"
	return repeat(until, func() error { return expectHello(url) })
}

// repeat sends a request every two seconds.
func repeat(until <-chan struct{}, call func() error) (ended time.Time, err error) {
	for {
		if err := call(); err != nil {
			return ended, err
		}
		ended = time.Now()
		select {
		case <-until:
			return ended, nil
		case <-time.After(2 * time.Second):
		}
	}
}
