package socket

import (
	"io"
	"net"
	"testing"
	"time"
)

// relay is a task that sends what its client sends to an upstream, like a proxy.
type relay struct {
	*testing.T
	loop           *eventLoop
	conn, upstream *Conn
	client, server *net.TCPConn
	before         chan func() // if it has a function, the task calls that before it sends
	results        chan error
	checks         int // system calls that looked for unexpected data
}

func startRelay(t *testing.T) *relay {
	r := &relay{T: t, loop: testLoop(t, false), before: make(chan func(), 1), results: make(chan error, 1)}
	r.loop.recent = time.Hour
	r.conn, r.client = pair(t, r.loop)
	r.upstream, r.server = pair(t, nil)
	r.upstream.IsReadable = func(fd uintptr) bool { r.checks++; return readable(fd) }
	r.conn.StartTask(func() {
		for {
			b, n, err := r.conn.AwaitDataInPooledBuffer()
			if err != nil {
				return
			}
			if len(r.before) > 0 {
				(<-r.before)()
			}
			r.upstream.BindToTask(r.conn.Task())
			r.upstream.WriteBeforeNextRead(b[:n])
			_, err = r.upstream.Read(make([]byte, 8))
			r.upstream.BindToTask(nil)
			r.results <- err
		}
	})
	return r
}

// exchange sends a request, and lets respond answer it.
func (r *relay) exchange(respond func()) {
	r.Helper()
	awaitParked(r.T, r.conn)
	io.WriteString(r.client, "ping")
	io.ReadFull(r.server, make([]byte, 4))
	respond()
	if err := receive(r.T, r.results); err != nil {
		r.Fatal(err)
	}
	awaitParked(r.T, r.conn)
}

func (r *relay) respond() { io.WriteString(r.server, "pong") }

func (r *relay) stray() {
	io.WriteString(r.server, "stray")
	await(r.T, "it has arrived", r.arrived)
}

func (r *relay) arrived() (is bool) {
	r.upstream.Raw.Control(func(fd uintptr) { is = readable(fd) })
	return is
}

// holdLoop stops the loop until release is called.
func (r *relay) holdLoop() (release func()) {
	held, released := make(chan struct{}), make(chan struct{})
	r.loop.wake(&Task{loop: r.loop, main: func() { close(held); <-released }})
	receive(r.T, held)
	return func() { close(released) }
}

func TestPollChecksIdleConnection(t *testing.T) {
	r := startRelay(t)
	for range 10 {
		r.exchange(r.respond)
	}
	if r.checks != 1 {
		t.Errorf("%d checks with a system call, want one for the connection that the loop did not have yet", r.checks)
	}
}

// TestRequestOnStaleConnection: nothing is sent after unexpected data or an end.
func TestRequestOnStaleConnection(t *testing.T) {
	for name, spoil := range map[string]func(r *relay){
		"data": (*relay).stray,
		"end": func(r *relay) {
			r.server.CloseWrite()
			await(r.T, "it has arrived", r.arrived)
		},
		"data after a response that fills the buffer": func(r *relay) {
			r.exchange(func() { io.WriteString(r.server, "12345678stray") })
		},
		"end together with a response": func(r *relay) {
			r.exchange(func() {
				defer r.holdLoop()()
				r.respond()
				r.server.CloseWrite()
			})
			await(r.T, "the end has arrived", r.arrived)
		},
		"data that the loop does not watch for": func(r *relay) {
			r.upstream.stream.moveTo(r.loop)
			r.stray()
		},
		"data after a poll that is no longer recent": func(r *relay) {
			r.before <- func() {
				r.loop.recent = time.Nanosecond
				r.stray()
			}
		},
		"data while the request blocks": func(r *relay) {
			r.before <- func() {
				r.conn.Task().MarkBlocking()
				r.Cleanup(r.holdLoop())
				r.stray()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			r := startRelay(t)
			r.exchange(r.respond)
			spoil(r)
			io.WriteString(r.client, "next")
			r.requireStale()
		})
	}
}

func (r *relay) requireStale() {
	r.Helper()
	if err := receive(r.T, r.results); err != ErrStale || r.upstream.RequestBytesWritten() > 0 {
		r.Errorf("got %v after %d bytes", err, r.upstream.RequestBytesWritten())
	}
}

// TestStaleBehindOtherEvents: a poll that returns only a part of the events proves nothing.
func TestStaleBehindOtherEvents(t *testing.T) {
	r := startRelay(t)
	r.exchange(r.respond)
	var others []net.Conn
	for range maxEpollEvents {
		c, peer := pair(t, r.loop)
		c.StartTask(func() { c.AwaitDataInPooledBuffer() })
		awaitParked(t, c)
		others = append(others, peer)
	}
	release := r.holdLoop()
	io.WriteString(r.client, "next")
	for _, other := range others {
		io.WriteString(other, "a")
	}
	r.stray()
	release()
	r.requireStale()
}
