package main

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// loadGenerator sends requests from a single thread with epoll, because it shares the processors with the
// measured programs. It does what wrk cannot: an open loop, a pause after a rejection, separate latencies
// of rejections, a warm-up on the same connections, and rounds of less than a second.
type loadGenerator struct {
	addr    string
	request []byte
	// rate is that of an open loop, in requests per second. Requests are then due at random times, whatever
	// happens to earlier ones. Their latencies count from then, and so include delays of the generator.
	// Without a rate, the loop is closed: each client sends its next request after a response.
	rate float64
	// conns is the number of clients. In an open loop, a request is not sent if all of them are busy.
	conns int
	// pause is the mean time that a client of a closed loop waits after a response other than 2xx. Each
	// pause is between 0.5 and 1.5 times as long, so that the repeated requests do not arrive in bursts.
	pause time.Duration
	// Requests are sent for warmUp, in which nothing is counted, and then for time.
	warmUp, time time.Duration
	// A client disconnects after timeout, by default a minute. A response after maxGoodLatency, if that
	// is set, is late.
	timeout, maxGoodLatency time.Duration
	// pids are the processes whose CPU time is measured.
	pids []int
}

// result describes the requests that were due within the time of a loadGenerator.
type result struct {
	due       int            // sum of the numbers below
	succeeded int            // a 2xx response within maxGoodLatency
	late      int            // a 2xx response after that
	rejected  int            // a response with X-Watchdog-Reject, or the 429 of of-watchdog
	timedOut  int            // no response within the timeout
	failed    int            // another response, or a connection error
	unsent    int            // no client was free
	reasons   map[string]int // rejected, by X-Watchdog-Reject

	elapsed, cpu time.Duration
	// These are sorted.
	latencies  []time.Duration // of those that succeeded
	rejections []time.Duration
	accepted   []time.Duration // succeeded, late or timed out
	lags       []time.Duration // delays of the generator itself
}

func (r result) perSecond(n int) float64 { return float64(n) / r.elapsed.Seconds() }

func (r result) rate() float64 { return r.perSecond(r.succeeded) }

// cpuPerResponse is in microseconds.
func (r result) cpuPerResponse() float64 {
	return float64(r.cpu.Nanoseconds()) / 1e3 / float64(max(1, r.succeeded+r.rejected))
}

// p50 and p99 are latencies of successful responses in microseconds.
func (r result) p50() float64 { return millis(r.latencies, 0.5) * 1e3 }

func (r result) p99() float64 { return millis(r.latencies, 0.99) * 1e3 }

// rejectionP99 is in milliseconds.
func (r result) rejectionP99() float64 { return millis(r.rejections, 0.99) }

// millis returns the quantile q of sorted durations in milliseconds, 0 if there are
// none.
func millis(sorted []time.Duration, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return float64(sorted[int(q*float64(len(sorted)-1)+0.5)].Nanoseconds()) / 1e6
}

// maxLoadResponse is the largest response. Each of thousands of connections has a
// buffer of this size.
const maxLoadResponse = 4 << 10

// client is a connection and its current request.
type client struct {
	fd           int // -1 without a connection
	connecting   bool
	counted      bool
	due          time.Time
	waitingEntry *list.Element // in driver.waiting while a request is in flight
	buf          []byte
	n            int
}

// turn is a request that is going to be sent. In an open loop, it has no client yet.
type turn struct {
	at     time.Time
	client int
}

// driver is the state of a running loadGenerator. It refers to clients by their index.
type driver struct {
	loadGenerator
	to       unix.Sockaddr
	epoll    int
	events   []unix.EpollEvent
	random   *rand.Rand
	clients  []*client
	turns    []turn     // the earliest first
	idle     []int      // clients of an open loop without a request, the last used one last
	waiting  *list.List // clients with a request, the oldest first
	counting bool
	result   result
}

// run sends the requests and waits for all of them. It returns an error if the server sends something
// other than HTTP, or does not keep a closed loop going. Other failures are only counted.
func (l loadGenerator) run(ctx context.Context) (result, error) {
	to, err := sockaddr(l.addr)
	if err != nil {
		return result{}, err
	}
	l.timeout = cmp.Or(l.timeout, time.Minute)
	d := &driver{
		loadGenerator: l, to: to, events: make([]unix.EpollEvent, 256), random: rand.New(rand.NewPCG(1, 2)), waiting: list.New(),
		result: result{elapsed: l.time, reasons: map[string]int{}},
	}
	d.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return result{}, fmt.Errorf("epoll: %w", err)
	}
	defer unix.Close(d.epoll)
	defer func() {
		for _, c := range d.clients {
			c.disconnect()
		}
	}()
	if err := d.measure(ctx); err != nil {
		return result{}, err
	}
	r := d.result
	if l.rate == 0 && (r.timedOut > 0 || r.failed > 0 && r.failed == r.due) {
		return r, fmt.Errorf("of %d requests to %s, %d failed and %d timed out", r.due, l.addr, r.failed, r.timedOut)
	}
	for _, latencies := range [][]time.Duration{r.latencies, r.rejections, r.accepted, r.lags} {
		slices.Sort(latencies)
	}
	return r, nil
}

func (d *driver) measure(ctx context.Context) error {
	began := time.Now()
	if d.rate > 0 {
		d.scheduleAfter(began)
	}
	for d.rate == 0 && len(d.clients) < d.conns {
		d.schedule(turn{began, d.newClient()})
	}
	if err := d.loop(ctx, began.Add(d.warmUp), false); err != nil {
		return err
	}
	d.counting = true
	before, err := processCPU(d.pids...)
	if err != nil {
		return err
	}
	end := began.Add(d.warmUp + d.time)
	if err := d.loop(ctx, end, false); err != nil {
		return err
	}
	after, err := processCPU(d.pids...)
	d.result.cpu = after - before
	return cmp.Or(err, d.loop(ctx, end, true))
}

// loop sends the requests that are due before end. It returns at that time, or with drain, when all have ended.
func (d *driver) loop(ctx context.Context, end time.Time, drain bool) error {
	for ctx.Err() == nil {
		now := time.Now()
		if err := d.sendDue(now, end); err != nil {
			return err
		}
		d.dropTimedOut(now)
		if !now.Before(end) && (!drain || d.waiting.Len() == 0) {
			return nil
		}
		timeout := 10 * time.Millisecond
		if now.Before(end) {
			timeout = min(timeout, time.Until(end))
			if len(d.turns) > 0 {
				timeout = min(timeout, time.Until(d.turns[0].at))
			}
		}
		n, err := epollWait(d.epoll, d.events, max(0, timeout))
		if err != nil {
			return fmt.Errorf("epoll: %w", err)
		}
		for _, event := range d.events[:n] {
			if err := d.ready(int(event.Fd)); err != nil {
				return err
			}
			if err := d.sendDue(time.Now(), end); err != nil {
				return err
			}
		}
	}
	return ctx.Err()
}

func (d *driver) schedule(t turn) {
	at, _ := slices.BinarySearchFunc(d.turns, t, func(a, b turn) int { return a.at.Compare(b.at) })
	d.turns = slices.Insert(d.turns, at, t)
}

// scheduleAfter schedules the next request of an open loop. The intervals are exponentially distributed.
func (d *driver) scheduleAfter(last time.Time) {
	d.schedule(turn{at: last.Add(time.Duration(d.random.ExpFloat64() / d.rate * float64(time.Second)))})
}

// sendDue sends the requests that are due by now, and before end.
func (d *driver) sendDue(now, end time.Time) error {
	for len(d.turns) > 0 && !d.turns[0].at.After(now) && d.turns[0].at.Before(end) {
		t := d.turns[0]
		d.turns = slices.Delete(d.turns, 0, 1)
		if d.counting {
			d.result.due++
		}
		if d.rate == 0 {
			t.at = time.Now()
		} else if !d.assign(&t) {
			continue
		}
		if err := d.send(t); err != nil {
			return err
		}
	}
	return nil
}

// assign gives a request of an open loop a client, if one is free, and schedules the next request.
func (d *driver) assign(t *turn) bool {
	d.scheduleAfter(t.at)
	if d.counting {
		d.result.lags = append(d.result.lags, time.Since(t.at))
	}
	switch last := len(d.idle) - 1; {
	case last >= 0:
		t.client, d.idle = d.idle[last], d.idle[:last]
	case len(d.clients) < d.conns:
		t.client = d.newClient()
	default:
		if d.counting {
			d.result.unsent++
		}
		return false
	}
	return true
}

func (d *driver) newClient() int {
	d.clients = append(d.clients, &client{fd: -1, buf: make([]byte, maxLoadResponse)})
	return len(d.clients) - 1
}

// epollWait is like EpollWait, but with a timeout in nanoseconds. Whole milliseconds would
// combine requests into bursts.
func epollWait(epoll int, events []unix.EpollEvent, timeout time.Duration) (int, error) {
	t := unix.NsecToTimespec(timeout.Nanoseconds())
	n, err := unix.Ppoll([]unix.PollFd{{Fd: int32(epoll), Events: unix.POLLIN}}, &t, nil)
	if n > 0 {
		n, err = unix.EpollWait(epoll, events, 0)
	}
	if errors.Is(err, unix.EINTR) {
		return 0, nil
	}
	return max(n, 0), err
}

func (d *driver) send(t turn) error {
	c := d.clients[t.client]
	c.due, c.counted, c.n = t.at, d.counting, 0
	c.waitingEntry = d.waiting.PushBack(t.client)
	if c.fd >= 0 && d.write(c) {
		return nil
	}
	c.disconnect() // the server may have closed the idle connection, which is not a failure
	return d.open(t.client)
}

// open connects client i and sends its request as soon as it is connected.
func (d *driver) open(i int) error {
	c := d.clients[i]
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	c.fd = fd
	err = unix.Connect(fd, d.to)
	c.connecting = errors.Is(err, unix.EINPROGRESS)
	if err != nil && !c.connecting {
		d.fail(i)
		return nil
	}
	event := unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(i)}
	if c.connecting {
		event.Events = unix.EPOLLOUT
	}
	var linger unix.Linger
	if d.rate > 0 {
		linger.Onoff = 1 // disconnect with a reset: thousands of connections in TIME_WAIT would use up the ports
	}
	if err := errors.Join(
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
		unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &linger),
		unix.EpollCtl(d.epoll, unix.EPOLL_CTL_ADD, fd, &event),
	); err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	if !c.connecting && !d.write(c) {
		d.fail(i)
	}
	return nil
}

// write writes the request, which fits into an empty socket buffer.
func (d *driver) write(c *client) bool {
	n, err := unix.Write(c.fd, d.request)
	return err == nil && n == len(d.request)
}

// ready handles an event of client i.
func (d *driver) ready(i int) error {
	c := d.clients[i]
	if c.fd < 0 {
		return nil // closed after epoll returned the event
	}
	if c.connecting {
		c.connecting = false
		cause, err := unix.GetsockoptInt(c.fd, unix.SOL_SOCKET, unix.SO_ERROR)
		if err != nil || cause != 0 || !d.write(c) {
			d.fail(i)
			return nil
		}
		return unix.EpollCtl(d.epoll, unix.EPOLL_CTL_MOD, c.fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(i)})
	}
	n, err := unix.Read(c.fd, c.buf[c.n:])
	switch {
	case errors.Is(err, unix.EAGAIN), errors.Is(err, unix.EINTR):
		return nil
	case c.waitingEntry == nil: // the server has closed the idle connection
		c.disconnect()
		return nil
	case err != nil || n <= 0:
		d.fail(i)
		return nil
	}
	c.n += n
	resp, err := parseResponse(c.buf[:c.n])
	if errors.Is(err, errIncomplete) && c.n < len(c.buf) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("response of %s: %w", d.addr, err)
	}
	d.count(c, resp.status)
	if resp.close {
		c.disconnect()
	}
	d.finish(i, resp.status/100 == 2)
	return nil
}

func (d *driver) count(c *client, status int) {
	if !c.counted {
		return
	}
	r, latency := &d.result, time.Since(c.due)
	if status/100 == 2 {
		r.accepted = append(r.accepted, latency)
		if d.maxGoodLatency > 0 && latency > d.maxGoodLatency {
			r.late++
			return
		}
		r.succeeded++
		r.latencies = append(r.latencies, latency)
	} else if reason := rejectReason(c.buf[:c.n]); reason != "" || status == http.StatusTooManyRequests {
		r.rejected++
		r.reasons[reason]++
		r.rejections = append(r.rejections, latency)
	} else {
		r.failed++
	}
}

// dropTimedOut disconnects the clients whose requests have timed out.
func (d *driver) dropTimedOut(now time.Time) {
	for first := d.waiting.Front(); first != nil; first = d.waiting.Front() {
		i := first.Value.(int)
		c := d.clients[i]
		if now.Sub(c.due) < d.timeout {
			return
		}
		if c.counted {
			d.result.timedOut++
			d.result.accepted = append(d.result.accepted, d.timeout)
		}
		c.disconnect()
		d.finish(i, false)
	}
}

// fail counts a connection error of client i.
func (d *driver) fail(i int) {
	if d.clients[i].counted {
		d.result.failed++
	}
	d.clients[i].disconnect()
	d.finish(i, false)
}

// finish ends the request of client i, and frees the client or schedules its next request.
func (d *driver) finish(i int, succeeded bool) {
	c := d.clients[i]
	d.waiting.Remove(c.waitingEntry)
	c.waitingEntry = nil
	switch {
	case d.rate > 0:
		d.idle = append(d.idle, i)
	case succeeded || d.pause == 0:
		d.schedule(turn{time.Now(), i})
	default:
		d.schedule(turn{time.Now().Add(d.pause/2 + time.Duration(d.random.Int64N(int64(d.pause)))), i})
	}
}

func (c *client) disconnect() {
	if c.fd >= 0 {
		unix.Close(c.fd)
	}
	c.fd, c.connecting = -1, false
}

// sockaddr parses an IPv4 address with a port.
func sockaddr(addr string) (unix.Sockaddr, error) {
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}, nil
}
