package socket

import (
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

const testTimeout = 20 * time.Second

// testLoop returns a loop of its own. Without a stall timer, a task that keeps it stops it for good.
func testLoop(t *testing.T, stallTimer bool) *eventLoop {
	t.Helper()
	l, err := newEventLoop(true)
	if err != nil {
		t.Fatal(err)
	}
	l.stallTimerSet.Store(!stallTimer)
	return l
}

// pair returns a connection that waits in l, or in Go's poller if l is nil, and its other end.
func pair(t *testing.T, l *eventLoop) (*Conn, *net.TCPConn) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	peer, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	own, err := listener.Accept()
	if err != nil {
		t.Fatal(err)
	}
	c, err := New(own)
	if err != nil || l != nil && !c.moveToEventLoop(l) {
		t.Fatal("no stream:", err)
	}
	t.Cleanup(func() { peer.Close(); c.Close() })
	peer.SetDeadline(time.Now().Add(testTimeout))
	return c, peer.(*net.TCPConn)
}

// startEcho starts a task that sends back what it receives.
func startEcho(t *testing.T, l *eventLoop) net.Conn {
	c, peer := pair(t, l)
	c.StartTask(func() {
		for {
			b, n, err := c.AwaitDataInPooledBuffer()
			if err != nil {
				return
			}
			c.Write(b[:n])
			b.Free()
		}
	})
	return peer
}

func ping(t *testing.T, c net.Conn) {
	t.Helper()
	got := make([]byte, 4)
	io.WriteString(c, "ping")
	if _, err := io.ReadFull(c, got); err != nil || string(got) != "ping" {
		t.Fatalf("got %q, %v", got, err)
	}
}

func receive[T any](t *testing.T, from <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-from:
	case <-time.After(testTimeout):
		t.Fatal("the task has not continued")
	}
	return value
}

func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(testTimeout); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("not in time:", what)
		}
	}
}

func awaitParked(t *testing.T, c *Conn) {
	t.Helper()
	await(t, "the task waits", func() bool {
		c.stream.mu.Lock()
		defer c.stream.mu.Unlock()
		return c.stream.in.parked != nil
	})
}

// TestTaskThatKeepsTheLoop: whatever one task does, the others continue, and so does the task itself.
func TestTaskThatKeepsTheLoop(t *testing.T) {
	for name, test := range map[string]struct {
		stallTimer bool
		keep       func(c *Conn, release <-chan struct{})
	}{
		"announces that it blocks": {false, func(c *Conn, release <-chan struct{}) { c.Task().MarkBlocking(); <-release }},
		"blocks":                   {true, func(_ *Conn, release <-chan struct{}) { <-release }},
		"waits like a goroutine":   {false, func(c *Conn, _ <-chan struct{}) { c.Read(make([]byte, 1)) }},
		"never has to wait": {false, func(c *Conn, release <-chan struct{}) {
			for c.BindToTask(c.Task()); len(release) == 0; {
				c.Raw.Read(func(uintptr) bool { return true })
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			l := testLoop(t, test.stallTimer)
			c, peer := pair(t, l)
			started, release, result := make(chan struct{}), make(chan struct{}, 1), make(chan error)
			c.StartTask(func() {
				close(started)
				test.keep(c, release)
				_, _, err := c.AwaitDataInPooledBuffer()
				for err == nil {
					_, _, err = c.AwaitDataInPooledBuffer()
				}
				c.Task().MarkBlocking()
				result <- err
			})
			receive(t, started)
			ping(t, startEcho(t, l))
			release <- struct{}{}
			io.WriteString(peer, "x")
			peer.Close()
			if err := receive(t, result); err != io.EOF {
				t.Errorf("got %v", err)
			}
		})
	}
}

// TestManyTasksBlock: the loop does not stand still for each of them.
func TestManyTasksBlock(t *testing.T) {
	const tasks = 300
	l := testLoop(t, true)
	var blocked atomic.Int32
	release := make(chan struct{})
	defer close(release)
	for range tasks {
		l.wake(&Task{loop: l, main: func() { blocked.Add(1); <-release }})
	}
	await(t, "all tasks have started", func() bool { return blocked.Load() == tasks })
	if stalls := l.runs.Load(); stalls > tasks/10 {
		t.Errorf("%d tasks have blocked the loop", stalls)
	}
	ping(t, startEcho(t, l))
}

func TestEndOfWaitOfTask(t *testing.T) {
	for name, test := range map[string]struct {
		end  func(c *Conn, peer *net.TCPConn)
		want error
	}{
		"data":            {func(_ *Conn, peer *net.TCPConn) { io.WriteString(peer, "x") }, nil},
		"half-close":      {func(_ *Conn, peer *net.TCPConn) { peer.CloseWrite() }, io.EOF},
		"reset":           {func(_ *Conn, peer *net.TCPConn) { peer.SetLinger(0); peer.Close() }, unix.ECONNRESET},
		"Close":           {func(c *Conn, _ *net.TCPConn) { c.Close() }, net.ErrClosed},
		"past deadline":   {func(c *Conn, _ *net.TCPConn) { c.SetReadDeadline(time.Unix(1, 0)) }, os.ErrDeadlineExceeded},
		"future deadline": {func(c *Conn, _ *net.TCPConn) { c.SetReadDeadline(time.Now().Add(time.Millisecond)) }, os.ErrDeadlineExceeded},
		"timer of an earlier deadline": {func(c *Conn, peer *net.TCPConn) {
			c.stream.in.checkDeadline()
			io.WriteString(peer, "x")
		}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			c, peer := pair(t, testLoop(t, false))
			c.SetReadDeadline(time.Now().Add(time.Hour))
			result := make(chan error, 1)
			c.StartTask(func() { _, _, err := c.AwaitDataInPooledBuffer(); result <- err })
			awaitParked(t, c)
			test.end(c, peer)
			if err := receive(t, result); !errors.Is(err, test.want) {
				t.Errorf("got %v, want %v", err, test.want)
			}
		})
	}
}

// TestShortReadLeavesSomething: there is only one event for all that has arrived.
func TestShortReadLeavesSomething(t *testing.T) {
	for name, send := range map[string]func(peer *net.TCPConn){
		"the end": func(peer *net.TCPConn) { io.WriteString(peer, "ab") },
		"data after urgent data": func(peer *net.TCPConn) {
			raw, _ := peer.SyscallConn()
			raw.Control(func(fd uintptr) { unix.Send(int(fd), []byte("a!"), unix.MSG_OOB) })
			io.WriteString(peer, "b")
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := testLoop(t, false)
			c, peer := pair(t, l)
			result := make(chan string, 1)
			c.StartTask(func() {
				got := ""
				for b, n, err := c.AwaitDataInPooledBuffer(); err == nil; b, n, err = c.AwaitDataInPooledBuffer() {
					got += string(b[:n])
				}
				result <- got
			})
			awaitParked(t, c)
			l.wake(&Task{loop: l, main: func() { // keeps the loop from polling
				send(peer)
				peer.CloseWrite()
				for !c.ClosedByPeer() {
					time.Sleep(time.Millisecond)
				}
			}})
			if got := receive(t, result); got != "ab" {
				t.Errorf("got %q", got)
			}
		})
	}
}

// request sends text with WriteBeforeNextRead in a new task of l, or in a goroutine if l is nil, and returns the response.
func request(t *testing.T, l *eventLoop, c *Conn, text string) (response string, err error) {
	t.Helper()
	done := make(chan struct{})
	var task *Task
	send := func() {
		defer close(done)
		c.BindToTask(task)
		defer c.BindToTask(nil)
		c.WriteBeforeNextRead([]byte(text))
		b, n := make([]byte, 16), 0
		n, err = c.Read(b)
		response = string(b[:n])
	}
	if l == nil {
		go send()
	} else {
		task = &Task{loop: l, main: send}
		l.wake(task)
	}
	receive(t, done)
	return response, err
}

func TestConnectionChangesItsPlace(t *testing.T) {
	first, second := testLoop(t, false), testLoop(t, false)
	c, peer := pair(t, nil)
	go io.Copy(peer, peer)
	for i, l := range []*eventLoop{nil, first, second, nil, first, first} {
		if got, err := request(t, l, c, "ping"); got != "ping" || err != nil {
			t.Fatalf("request %d: got %q, %v", i, got, err)
		}
		if l != nil && c.Affinity() != (LoopAffinity{l}) {
			t.Errorf("request %d has not moved the connection", i)
		}
	}
	detached := c.Detach().(*net.TCPConn)
	defer detached.Close()
	ping(t, detached)
	for _, l := range []*eventLoop{first, second} {
		l.mu.Lock()
		if slices.ContainsFunc(l.streams, func(s *eventLoopConn) bool { return s != nil }) {
			t.Error("a loop still has the connection")
		}
		l.mu.Unlock()
	}
}

// TestBusyOnlyUnderLoad: a loop leaves Go's poller and returns to it, and loses no event on the way.
func TestBusyOnlyUnderLoad(t *testing.T) {
	l := testLoop(t, false)
	echo := startEcho(t, l)
	isBusy := func() bool {
		busy := make(chan bool, 1)
		l.wake(&Task{loop: l, main: func() { busy <- l.file == nil }})
		return receive(t, busy)
	}
	for range 3 {
		await(t, "the loop is busy", func() bool {
			for range 3 {
				for range busyTaskThreshold {
					l.wake(&Task{loop: l, main: func() {}})
				}
				ping(t, echo)
			}
			return isBusy()
		})
		await(t, "the loop is calm", func() bool { return !isBusy() })
		ping(t, echo)
	}
}

// TestMoreRequestsThanARound: none waits for another event.
func TestMoreRequestsThanARound(t *testing.T) {
	l, err := newEventLoop(false) // a busy one would also wake up without an event
	if err != nil {
		t.Fatal(err)
	}
	var clients []net.Conn
	for range maxEpollEvents + maxNewRequestsPerRound + 1 {
		clients = append(clients, startEcho(t, l))
		ping(t, clients[len(clients)-1])
	}
	l.wake(&Task{loop: l, main: func() {
		for _, c := range clients {
			io.WriteString(c, "x")
		}
	}})
	for i, c := range clients {
		if _, err := c.Read(make([]byte, 1)); err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
	}
}

// TestLeastUsedLoop: clients that come one after the other wake one loop, and those that stay use all loops.
func TestLeastUsedLoop(t *testing.T) {
	l, err := ListenHTTP("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	own := []*eventLoop{testLoop(t, false), testLoop(t, false)}
	l.(*listener).loops = own
	for i, step := range []struct {
		loop  int
		stays bool
	}{{0, false}, {0, false}, {0, true}, {1, false}, {1, true}, {0, true}, {1, true}} {
		client, err := net.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		c, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		if c.(*eventLoopConn).loop != own[step.loop] {
			t.Errorf("client %d is not in loop %d", i, step.loop)
		}
		if !step.stays {
			c.Close()
		}
	}
}
