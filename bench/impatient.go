package main

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

const (
	impatientSlots   = 2
	impatientWork    = 500 * time.Millisecond
	impatientTimeout = 3 * time.Second
	// Responses count only after impatientWarmUp, because every queue serves its clients while it is still short.
	impatientWarmUp = 15 * time.Second
	impatientTime   = 50 * time.Second
	impatientBound  = 85 // percent of the capacity
)

// impatientLoads are multiples of the capacity.
var impatientLoads = []float64{1.25, 2, 10}

// queueStarter starts a queue with a handler of its own, and returns its URL. Errors are in the group.
type queueStarter func(context.Context, settings, *group, queueHandler) string

// queueHandler describes a slotsHandler.
type queueHandler struct {
	slots int
	work  time.Duration
}

func (h queueHandler) args() []string { return []string{strconv.Itoa(h.slots), h.work.String(), "1"} }

var impatientSystems = []struct {
	name    string
	bounded bool
	start   queueStarter
	path    string
}{
	{"fwatchdog, `max_queue=1000`", true, fwatchdogQueue(), "/work"},
	{"weir, one replica", true, weirQueue(), "/work"},
	{"fwatchdog, streams", true, fwatchdogQueue(), "/stream"},
	{"weir, streams", true, weirQueue(), "/stream"},
	{"HAProxy", false, haproxyQueue(""), "/work"},
	{"HAProxy, `option abortonclose`", false, haproxyQueue("option abortonclose"), "/work"},
	{"HAProxy, `timeout queue 2s`", false, haproxyQueue("timeout queue 2s"), "/work"},
}

// impatientClients measures how much of a handler's capacity reaches clients that leave after a timeout. The
// handlers only wait, so all systems and loads run at the same time.
func impatientClients(ctx context.Context, s settings, r *report) error {
	g := &group{}
	defer g.stop()
	var urls []string
	for _, system := range impatientSystems {
		for range impatientLoads {
			urls = append(urls, system.start(ctx, s, g, queueHandler{impatientSlots, impatientWork})+system.path)
			if g.err != nil {
				return g.err
			}
		}
	}
	good := make([]float64, len(urls))
	var cells sync.WaitGroup
	for i, url := range urls {
		cells.Go(func() { good[i] = callImpatiently(ctx, url, impatientLoads[i%len(impatientLoads)]) })
	}
	cells.Wait()

	rows := [][]string{{"good responses ÷ capacity"}}
	for _, load := range impatientLoads {
		rows[0] = append(rows[0], fmt.Sprintf("at %g times the capacity", load))
	}
	for i, system := range impatientSystems {
		row, met := []string{system.name}, true
		for _, percent := range good[i*len(impatientLoads):][:len(impatientLoads)] {
			row, met = append(row, fmt.Sprintf("%.1f %%", percent)), met && percent >= impatientBound
		}
		if system.bounded {
			r.addRequirement(system.name+": "+rows[0][0], fmt.Sprintf("≥ %d %%", impatientBound), strings.Join(row[1:], ", "), met)
		}
		rows = append(rows, row)
	}
	r.addTable(rows)
	return ctx.Err()
}

// callImpatiently returns the good responses in percent of the capacity. Requests arrive at random times, which are
// the same for all systems.
func callImpatiently(ctx context.Context, url string, load float64) float64 {
	const length = impatientWarmUp + impatientTime
	client := &http.Client{Timeout: impatientTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	random, began := rand.New(rand.NewPCG(1, 1)), time.Now()
	var good atomic.Int64
	var calls sync.WaitGroup
	for range int(load * float64(impatientSlots*length/impatientWork)) {
		arrival := time.After(time.Duration(random.Int64N(int64(length))))
		calls.Go(func() {
			select {
			case <-ctx.Done():
				return
			case <-arrival:
			}
			resp, err := client.Post(url, "", nil)
			if err != nil {
				return
			}
			defer resp.Body.Close()
			_, err = io.Copy(io.Discard, resp.Body)
			if at := time.Since(began); err == nil && isOK(resp.StatusCode) && impatientWarmUp <= at && at < length {
				good.Add(1)
			}
		})
	}
	calls.Wait()
	return 100 * float64(good.Load()) / float64(impatientSlots*impatientTime/impatientWork)
}

// fwatchdogQueue adds settings of the form name=value.
func fwatchdogQueue(env ...string) queueStarter {
	return func(ctx context.Context, s settings, g *group, h queueHandler) string {
		handler := g.add(s.startRole(ctx, "", "slots", h.args()...))
		if g.err != nil {
			return ""
		}
		all := append([]string{"mode=http", "upstream_url=http://" + handler.addr, "max_inflight=" + strconv.Itoa(h.slots), "max_queue=1000"}, env...)
		return "http://" + g.add(s.watchdog(ctx, fwatchdogName, s.fwatchdog, all...)).addr
	}
}

// weirQueue adds settings of the form name=value to the function.
func weirQueue(env ...string) queueStarter {
	return func(ctx context.Context, s settings, g *group, h queueHandler) string {
		all := append([]string{"mode=http", "max_inflight=" + strconv.Itoa(h.slots)}, env...)
		weir := g.add(s.startWeir(ctx, fmt.Sprintf(`functions:
  app:
    fprocess: %s
    environment: {%s}
    labels: {weir/max: "1"}
`, strings.Join(s.role("slots", "127.0.0.1:$PORT", h.args()...), " "), strings.ReplaceAll(strings.Join(all, ", "), "=", ": "))))
		if g.err == nil {
			g.err = waitForStatus(ctx, weir.addr, "/function/app/", isOK)
		}
		return "http://" + weir.addr + "/function/app"
	}
}

const haproxyQueueConfig = `global
	maxconn 4000
defaults
	mode http
	timeout client 30s
	timeout server 30s
	timeout connect 5s
	timeout queue 30s
listen proxy
	bind %s
	server handler %s maxconn %d
	%s
`

// haproxyQueue adds a line to haproxyQueueConfig.
func haproxyQueue(line string) queueStarter {
	return func(ctx context.Context, s settings, g *group, h queueHandler) string {
		handler := g.add(s.startRole(ctx, "", "slots", h.args()...))
		if g.err != nil {
			return ""
		}
		var addr string
		addr, g.err = freeAddr()
		if g.err != nil {
			return ""
		}
		file := filepath.Join(s.dir, addr+".cfg")
		g.err = os.WriteFile(file, fmt.Appendf(nil, haproxyQueueConfig, addr, handler.addr, h.slots, line), 0o600)
		if g.err != nil {
			return ""
		}
		return "http://" + g.add(s.startLogged(ctx, "HAProxy", addr, nil, nil, "haproxy", "-db", "-f", file)).addr
	}
}
