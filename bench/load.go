package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// loadGenerator generates requests in a closed loop: on a fixed number of keep-alive
// connections, each with one request at a time. The generator shares the processors with
// the measured programs, so it must need as little CPU time as possible: it runs in a
// single thread with epoll, with two system calls per request, and without goroutines and
// allocations.
type loadGenerator struct {
	addr    string
	conns   int
	request []byte
	// Requests are sent for warmUp, in which nothing is counted, and then for time.
	warmUp, time time.Duration
	// pause is the mean time until a connection repeats a request after a response
	// other than 2xx. Each pause is between 0.5 and 1.5 times as long, so that the
	// repeated requests do not arrive in bursts.
	pause time.Duration
	// pids are the processes whose CPU time is measured.
	pids []int
}

// result contains the measurements of a loadGenerator.
type result struct {
	succeeded, rejected, failed int
	elapsed                     time.Duration
	cpu                         time.Duration
	latencies                   []time.Duration // of successful responses, sorted
	rejections                  []time.Duration // latencies of rejections, sorted
}

func (r result) rate() float64 { return float64(r.succeeded) / r.elapsed.Seconds() }

// cpuPerResponse is in microseconds.
func (r result) cpuPerResponse() float64 {
	return float64(r.cpu.Nanoseconds()) / 1e3 / float64(max(1, r.succeeded+r.rejected))
}

// p50 and p99 are latencies of successful responses in microseconds.
func (r result) p50() float64 { return micros(r.latencies, 0.5) }

func (r result) p99() float64 {
	if len(r.latencies) == 0 {
		return 0
	}
	return float64(r.latencies[(len(r.latencies)-1)*99/100].Nanoseconds()) / 1e3
}

// rejectionP99 is in milliseconds.
func (r result) rejectionP99() float64 { return micros(r.rejections, 0.99) / 1e3 }

// micros returns the quantile q of sorted durations in microseconds, 0 if there are
// none.
func micros(sorted []time.Duration, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	return float64(sorted[int(q*float64(len(sorted)-1)+0.5)].Nanoseconds()) / 1e3
}

// maxResponse is the largest response, with its header.
const maxResponse = 64 << 10

type client struct {
	fd   int
	buf  []byte
	n    int
	sent time.Time
}

type driver struct {
	loadGenerator
	to      unix.Sockaddr
	epoll   int
	clients []client
	// retries are the clients that pause, sorted by time.
	retries  []retry
	random   *rand.Rand
	counting bool
	result   result
}

type retry struct {
	at     time.Time
	client int
}

// run sends the requests. It returns an error if the server cannot be reached or
// sends something other than HTTP. If the server closes a connection between
// responses, that counts as failed, and the connection is reopened.
func (l loadGenerator) run(ctx context.Context) (result, error) {
	to, err := sockaddr(l.addr)
	if err != nil {
		return result{}, err
	}
	d := &driver{loadGenerator: l, to: to, random: rand.New(rand.NewPCG(1, 2))}
	if d.epoll, err = unix.EpollCreate1(unix.EPOLL_CLOEXEC); err != nil {
		return result{}, fmt.Errorf("epoll: %w", err)
	}
	defer unix.Close(d.epoll)
	d.clients = make([]client, l.conns)
	for i := range d.clients {
		d.clients[i] = client{fd: -1, buf: make([]byte, maxResponse)}
	}
	defer func() {
		for i := range d.clients {
			if d.clients[i].fd >= 0 {
				unix.Close(d.clients[i].fd)
			}
		}
	}()
	for i := range d.clients {
		if err := d.open(i); err != nil {
			return result{}, err
		}
	}
	if err := d.loop(ctx); err != nil {
		return result{}, err
	}
	slices.Sort(d.result.latencies)
	slices.Sort(d.result.rejections)
	return d.result, nil
}

func (d *driver) loop(ctx context.Context) error {
	began := time.Now()
	var cpu time.Duration
	events := make([]unix.EpollEvent, d.conns)
	d.result.latencies = make([]time.Duration, 0, 1<<17)
	d.result.rejections = make([]time.Duration, 0, 1<<17)
	for {
		n, err := d.wait(events)
		if err != nil {
			return fmt.Errorf("epoll: %w", err)
		}
		for _, event := range events[:max(n, 0)] {
			if err := d.read(int(event.Fd)); err != nil {
				return err
			}
		}
		now := time.Now()
		for len(d.retries) > 0 && !now.Before(d.retries[0].at) {
			next := d.retries[0].client
			d.retries = slices.Delete(d.retries, 0, 1)
			if err := d.send(next); err != nil {
				return err
			}
		}
		switch since := now.Sub(began); {
		case !d.counting && since >= d.warmUp:
			d.counting, began, d.warmUp = true, now, 0
			if cpu, err = processCPU(d.pids...); err != nil {
				return err
			}
		case d.counting && since >= d.time:
			after, err := processCPU(d.pids...)
			d.result.elapsed, d.result.cpu = since, after-cpu
			return err
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
	}
}

// wait waits until connections are ready, but at most until the next retry is due, and at
// most for 10 ms, so that the end of the measurement is not missed. It uses Ppoll because
// EpollWait has a resolution of milliseconds, which would combine retries into bursts.
func (d *driver) wait(events []unix.EpollEvent) (int, error) {
	const most = 10 * time.Millisecond
	left := most
	if len(d.retries) > 0 {
		left = min(left, max(0, time.Until(d.retries[0].at)))
	}
	timeout := unix.NsecToTimespec(left.Nanoseconds())
	ready := []unix.PollFd{{Fd: int32(d.epoll), Events: unix.POLLIN}}
	n, err := unix.Ppoll(ready, &timeout, nil)
	if n > 0 {
		n, err = unix.EpollWait(d.epoll, events, 0)
	}
	if err == unix.EINTR {
		return 0, nil
	}
	return n, err
}

// retryLater makes client i repeat its request after a pause.
func (d *driver) retryLater(i int) {
	r := retry{time.Now().Add(d.pause/2 + time.Duration(d.random.Int64N(int64(d.pause)))), i}
	at, _ := slices.BinarySearchFunc(d.retries, r, func(a, b retry) int { return a.at.Compare(b.at) })
	d.retries = slices.Insert(d.retries, at, r)
}

func (d *driver) open(i int) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	d.clients[i].fd, d.clients[i].n = fd, 0
	if err := unix.Connect(fd, d.to); err != nil {
		return fmt.Errorf("connection to %s: %w", d.addr, err)
	}
	if err := errors.Join(
		unix.SetNonblock(fd, true),
		unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_NODELAY, 1),
		unix.EpollCtl(d.epoll, unix.EPOLL_CTL_ADD, fd, &unix.EpollEvent{Events: unix.EPOLLIN, Fd: int32(i)}),
	); err != nil {
		return fmt.Errorf("socket: %w", err)
	}
	return d.send(i)
}

func (d *driver) reopen(i int) error {
	d.result.failed++
	unix.Close(d.clients[i].fd)
	return d.open(i)
}

// send writes the request. It fits into an empty socket buffer, so a short write
// means that the server has closed the connection.
func (d *driver) send(i int) error {
	c := &d.clients[i]
	c.sent, c.n = time.Now(), 0
	if n, err := unix.Write(c.fd, d.request); err != nil || n < len(d.request) {
		return d.reopen(i)
	}
	return nil
}

func (d *driver) read(i int) error {
	c := &d.clients[i]
	n, err := unix.Read(c.fd, c.buf[c.n:])
	switch {
	case err == unix.EAGAIN || err == unix.EINTR:
		return nil
	case err != nil || n == 0:
		return d.reopen(i)
	}
	c.n += n
	resp, err := parseResponse(c.buf[:c.n])
	if err == errIncomplete && c.n < len(c.buf) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("response of %s: %w", d.addr, err)
	}
	if d.counting {
		d.count(resp.status, time.Since(c.sent))
	}
	if resp.close {
		unix.Close(c.fd)
		return d.open(i)
	}
	if resp.status/100 != 2 && d.pause > 0 {
		d.retryLater(i)
		return nil
	}
	return d.send(i)
}

func (d *driver) count(status int, latency time.Duration) {
	switch {
	case status/100 == 2:
		d.result.succeeded++
		d.result.latencies = append(d.result.latencies, latency)
	case status == 429 || status == 503:
		d.result.rejected++
		d.result.rejections = append(d.result.rejections, latency)
	default:
		d.result.failed++
	}
}

// request returns the bytes of a request.
func request(method, path, body string) []byte {
	head := method + " " + path + " HTTP/1.1\r\nHost: bench\r\nUser-Agent: bench\r\nAccept: */*\r\n"
	if body != "" {
		head += fmt.Sprintf("Content-Type: text/plain\r\nContent-Length: %d\r\n", len(body))
	}
	return []byte(head + "\r\n" + body)
}

// sockaddr parses an IPv4 address with a port.
func sockaddr(addr string) (unix.Sockaddr, error) {
	a, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	return &unix.SockaddrInet4{Port: int(a.Port()), Addr: a.Addr().As4()}, nil
}

// freeAddr returns a loopback address with a free port.
func freeAddr() (string, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	if _, taken := takenAddrs.LoadOrStore(l.Addr().String(), true); taken {
		return freeAddr()
	}
	return l.Addr().String(), nil
}

// takenAddrs contains the results of freeAddr, on which a server may be about to listen.
var takenAddrs sync.Map

// response contains the parts of an HTTP/1.1 response that the generators need.
type response struct {
	status int
	length int // of header and body
	close  bool
}

var (
	errIncomplete = errors.New("incomplete response")
	errInvalid    = errors.New("not an HTTP/1.1 response")
	headEnd       = []byte("\r\n\r\n")
	lineEnd       = []byte("\r\n")
)

// parseResponse parses the response at the start of b. It returns errIncomplete if more
// bytes are needed, and errInvalid if the response is invalid. The body must have a
// Content-Length or chunks, because connections are reused.
func parseResponse(b []byte) (response, error) {
	if len(b) < len("HTTP/1.1 200") {
		return response{}, errIncomplete
	}
	status, err := strconv.Atoi(string(b[9:12]))
	if err != nil || status < 100 || !bytes.HasPrefix(b, []byte("HTTP/1.")) {
		return response{}, errInvalid
	}
	end := bytes.Index(b, headEnd)
	if end < 0 {
		return response{}, errIncomplete
	}
	r := response{status: status, length: end + len(headEnd)}
	chunked, body := false, 0
	for rest := b[:end+len(lineEnd)]; ; {
		_, after, _ := bytes.Cut(rest, lineEnd)
		if len(after) == 0 {
			break
		}
		rest = after
		name, value, _ := bytes.Cut(rest[:bytes.Index(rest, lineEnd)], []byte(":"))
		value = bytes.TrimSpace(value)
		switch {
		case len(name) == 14 && bytes.EqualFold(name, []byte("Content-Length")):
			if body, err = strconv.Atoi(string(value)); err != nil || body < 0 || body > maxResponse {
				return response{}, errInvalid
			}
		case len(name) == 17 && bytes.EqualFold(name, []byte("Transfer-Encoding")):
			chunked = true
		case len(name) == 10 && bytes.EqualFold(name, []byte("Connection")):
			r.close = bytes.EqualFold(value, []byte("close"))
		}
	}
	if chunked {
		n, err := chunksLength(b[r.length:])
		r.length += n
		return r, err
	}
	r.length += body
	if len(b) < r.length {
		return response{}, errIncomplete
	}
	return r, nil
}

// chunksLength returns the length of the chunked body at the start of b. Trailers
// are not supported.
func chunksLength(b []byte) (int, error) {
	for at := 0; ; {
		end := bytes.Index(b[at:], lineEnd)
		if end < 0 {
			return 0, errIncomplete
		}
		size, err := strconv.ParseUint(string(b[at:at+end]), 16, 32)
		if err != nil || size > maxResponse {
			return 0, errInvalid
		}
		at += end + len(lineEnd) + int(size) + len(lineEnd)
		if at > len(b) {
			return 0, errIncomplete
		}
		if !bytes.Equal(b[at-2:at], lineEnd) {
			return 0, errInvalid
		}
		if size == 0 {
			return at, nil
		}
	}
}
