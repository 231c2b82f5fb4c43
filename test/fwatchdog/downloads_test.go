package fwatchdog_test

import (
	"fmt"
	"io"
	"maps"
	"net/http"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// These tests are about clients that read slowly. Their responses fill the buffers of sockets,
// which only cgroup v2 counts as memory.

const (
	// downloadMiB is more than all buffers of a connection can hold.
	downloadMiB = 24
	// A slow client reads a piece in each interval: 1 Mbit/s.
	piece, interval = 64 << 10, 500 * time.Millisecond

	statusServed, statusRejected = "200 OK", "503 Service Unavailable"
)

// downloads are slow clients of testdata/children/hog.
type downloads struct {
	t   *testing.T
	url string // of the hog, or of what is in front of it

	mu       sync.Mutex
	running  []*io.LimitedReader // the rest of each body
	bodies   []io.Closer
	outcomes map[string]int // the statuses and errors
}

func newDownloads(t *testing.T, url string) *downloads {
	d := &downloads{t: t, url: url, outcomes: map[string]int{}}
	t.Cleanup(d.abort)
	return d
}

// begin sends n requests at once, and waits for the heads of their responses.
func (d *downloads) begin(n int) {
	unhurried := &http.Client{Transport: client.Transport, Timeout: 10 * programtest.WaitTimeout}
	var clients sync.WaitGroup
	for range n {
		clients.Go(func() {
			r, err := unhurried.Get(fmt.Sprintf("%s/download?mib=%d", d.url, downloadMiB))
			d.mu.Lock()
			defer d.mu.Unlock()
			if err != nil {
				d.outcomes["no response"]++
				return
			}
			d.outcomes[r.Status]++
			d.bodies = append(d.bodies, r.Body)
			if r.StatusCode == 200 {
				d.running = append(d.running, &io.LimitedReader{R: r.Body, N: downloadMiB * mib})
			}
		})
	}
	clients.Wait()
}

// read lets each client read some pieces at its slow rate.
func (d *downloads) read(pieces int) {
	for range pieces {
		time.Sleep(interval)
		for _, body := range d.running {
			if _, err := io.CopyN(io.Discard, body, piece); err != nil {
				d.outcomes["cut"]++
			}
		}
	}
}

// finish lets n clients read the rest at full speed.
func (d *downloads) finish(n int) {
	for _, body := range d.running[:min(n, len(d.running))] {
		if _, err := io.CopyN(io.Discard, body, body.N); err != nil {
			d.outcomes["cut"]++
		}
	}
}

func (d *downloads) abort() {
	for _, body := range d.bodies {
		body.Close()
	}
}

// small returns the status of a small request of another client, or 0.
func (d *downloads) small() int {
	r, err := client.Get(d.url + "/take")
	if err != nil {
		return 0
	}
	return readResponse(r).StatusCode
}

// wantAllServed checks that n slow downloads fit into c, and leave room for other requests.
func (d *downloads) wantAllServed(n int, c *cgroup.Group) {
	d.t.Helper()
	d.begin(n)
	d.read(4)
	status := d.small()
	d.finish(5)
	wantNoKill(d.t, c)
	if !maps.Equal(d.outcomes, map[string]int{statusServed: n}) || status != 200 {
		d.t.Errorf("%d downloads: %v; another request: %d", n, d.outcomes, status)
	}
}

func TestSlowDownloadsThroughFwatchdog(t *testing.T) {
	needCgroup2(t)
	w := startLimitedBy(t, cgroup.Limits{Memory: 128 * mib}, inContainer(t))
	// After small requests, the guard expects no need of memory and admits all downloads at once.
	l := &load{clients: 8, path: "/take?ms=50", want: "taken", reason: "memory"}
	l.run(w.fwatchdog, func() bool { return l.served.Load() >= 200 })
	newDownloads(t, w.URL).wantAllServed(20, w.cgroup)
}

// The guard rejects most of the first burst while it measures. It must admit more although no download ends.
// It has then measured the handler's own buffers of about 4 MiB each, and keeps room for more of them.
func TestSlowDownloadsAsFirstRequests(t *testing.T) {
	needCgroup2(t)
	w := startLimitedBy(t, cgroup.Limits{Memory: 128 * mib}, inContainer(t))
	d := newDownloads(t, w.URL)
	programtest.WaitFor(t, "15 of 20 downloads run", func() error {
		d.begin(20 - len(d.running))
		d.read(2)
		if len(d.running) < 15 {
			return fmt.Errorf("%v", d.outcomes)
		}
		return nil
	})
	t.Log(d.outcomes)
	wantNoKill(t, w.cgroup)
	if delete(d.outcomes, statusRejected); !maps.Equal(d.outcomes, map[string]int{statusServed: len(d.running)}) {
		t.Errorf("%v, want no failure", d.outcomes)
	}
}

// startLimitedWeir returns the URL of a function whose handler is outside of weir's control group.
func startLimitedWeir(t *testing.T, memory int64) (url string, c *cgroup.Group) {
	t.Helper()
	addr, hog := programtest.FreeAddr(t), exec.Command(child(t, "hog"))
	hog.Env = []string{"LISTEN=" + addr}
	programtest.Start(t, hog)
	c = newCgroup(t, cgroup.Limits{Memory: memory})
	weir := programtest.NewLocalWeir(t, "functions:\n  files: {url: http://"+addr+"}\n")
	argv := c.Argv(programtest.BuildWeir(t))
	weir.Binary, weir.Args = argv[0], argv[1:]
	url = weir.Launch().Ready().URL + "/function/files"
	weir.Until("the function responds", func() bool { return newDownloads(t, url).small() == 200 })
	return url, c
}

// 512 MiB is the limit in the chart.
func TestSlowDownloadsThroughWeir(t *testing.T) {
	needCgroup2(t)
	url, c := startLimitedWeir(t, 512*mib)
	newDownloads(t, url).wantAllServed(300, c)
}

func TestWeirRejectsDownloadsThatDoNotFit(t *testing.T) {
	needCgroup2(t)
	const clients = 400
	for name, atOnce := range map[string]int{"gradually": 20, "at once": clients} {
		t.Run(name, func(t *testing.T) {
			url, c := startLimitedWeir(t, 96*mib)
			d := newDownloads(t, url)
			for range clients / atOnce {
				d.begin(atOnce)
				d.read(1)
			}
			d.read(2)
			d.finish(5)
			t.Log(d.outcomes)
			wantNoKill(t, c)
			if d.outcomes[statusServed] < 20 || d.outcomes[statusRejected] == 0 || len(d.outcomes) != 2 {
				t.Errorf("%v; want at least 20 served, and the others rejected with 503", d.outcomes)
			}
			d.abort()
			eventually(t, "weir accepts requests again", func() bool { return d.small() == 200 })
		})
	}
}
