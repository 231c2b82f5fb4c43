package gateway

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/test/support/programtest"
)

func reset(s side) { _, _ = s.SetLinger(0), s.Close() }

func TestTCPHealthCheckWakesNothing(t *testing.T) {
	t.Parallel()
	for name, port := range portKinds {
		f := newPortFixture(t, port, nil)
		reset(f.connect(f.portAddr, ""))
		f.connect(f.portAddr, "").Close()
		ctx, cancel := context.WithTimeout(t.Context(), programtest.WaitTimeout)
		defer cancel()
		err := f.ports.Shutdown(ctx) // waits for both
		if d := f.demand("f"); err != nil || f.WakeCount() > 0 || d.Requests > 0 || !d.LastEnd.IsZero() {
			t.Errorf("%s: woken %d times, %+v, %v", name, f.WakeCount(), d, err)
		}
	}
}

func TestTCPClientsThatWait(t *testing.T) {
	t.Parallel()
	for _, port := range []function.ServicePort{{TCP: true}, {Detect: true}} {
		f := newPortFixture(t, port, nil)
		closes, resets := f.connect(f.portAddr, ""), f.connect(f.portAddr, "login\n")
		f.awaitQueued("f", 2)
		closes.Close()
		reset(resets)
		f.awaitIdle("f") // they have given up

		halfClosed := f.connect(f.portAddr, "job\n")
		_ = halfClosed.CloseWrite()
		f.awaitQueued("f", 1)
		f.startPod()
		pod := f.accept()
		if job, err := io.ReadAll(pod); string(job) != "job\n" {
			t.Fatalf("the pod's first connection has %q, %v", job, err)
		}
		pod.send("done\n")
		halfClosed.readUntil("done\n")

		silent, pod := f.connect(f.portAddr, ""), f.accept()
		pod.send("220 ready\n")
		silent.readUntil("220 ready\n")
		silent.send("QUIT\n")
		pod.readUntil("QUIT\n")
	}
}

// A connection cannot move to another instance of weir, or to the pod.
func TestConnectionEndsWithWeir(t *testing.T) {
	t.Parallel()
	f := newPortFixture(t, function.ServicePort{TCP: true}, nil)
	client := longLivedKinds["TCP"].dial(f)
	f.awaitQueued("f", 1)
	f.startPod()
	pod := longLivedKinds["TCP"].answer(f)
	client.readUntil("welcome\r\n\r\n")

	ctx, timeOut := context.WithCancel(t.Context())
	stopped := make(chan error, 1)
	go func() { stopped <- f.ports.Shutdown(ctx) }()
	client.send("query\n")
	pod.readUntil("query\n")
	pod.send("result\n")
	client.readUntil("result\n")
	timeOut()
	if err := <-stopped; !errors.Is(err, context.Canceled) {
		t.Errorf("Shutdown has not waited for the idle connection: %v", err)
	}
	_ = f.ports.Close()
	for _, s := range []side{client, pod} {
		if _, err := s.in.ReadByte(); err != io.EOF {
			t.Errorf("after weir has stopped: %v", err)
		}
	}
}

func TestFullMemoryClosesOnlyNewTCPConnections(t *testing.T) {
	t.Parallel()
	f := newPortFixture(t, function.ServicePort{TCP: true}, nil)
	f.startPod()
	running, pod := f.connect(f.portAddr, "login\n"), f.accept()
	others := memory.Reservation{Account: f.g.dispatch.DispatcherFor(f.fleet.Get(f.fn.Ref)).Memory.Requests}
	if others.Account.Used() == 0 {
		t.Error("a connection holds no memory")
	}
	others.Add(memory.Size{Heap: others.Account.Room()})

	late := f.connect(f.portAddr, "")
	if _, err := late.in.ReadByte(); err != io.EOF {
		t.Errorf("a connection that does not fit: %v", err)
	}
	running.send("query\n")
	pod.readUntil("query\n")

	others.Release()
	next := f.connect(f.portAddr, "next\n")
	nextPod := f.accept()
	nextPod.readUntil("next\n")
	for _, s := range []side{running, pod, next, nextPod} {
		s.Close()
	}
	programtest.Eventually(t, "all memory is released", func() bool { return others.Account.Used() == 0 })
}
