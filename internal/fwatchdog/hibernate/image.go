//go:build linux && (amd64 || arm64)

package hibernate

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

const (
	// maxStopAttempts is how often processes are held again if they were caught at a bad moment.
	maxStopAttempts = 10
	// After a pause, processes get up to 1/catchUpTimeDivisor of it to catch up, within these limits.
	catchUpTimeDivisor = 10
	minCatchUpTime     = 50 * time.Millisecond
	maxCatchUpTime     = time.Second
)

var errProcessesChanged = errors.New("does not come to rest")

// testHookStep is called before each step with its name. Tests replace it, to make the step fail.
var testHookStep = func(string) error { return nil }

// Image is a set of hibernated processes.
type Image struct {
	// Bytes is how much memory was freed.
	Bytes int64
	// Total is how much the processes had, without mapped files. A page that they share counts once.
	Total int64

	tracer    tracer
	processes []*process // children before their parents
	store     pageStore
	emptied   bool // memory may be missing
	since     time.Time
	wake      chan chan error
}

// Start hibernates the processes that list returns, with a file in dir. ctx cancels that until the memory is freed.
// After an error, the Image is of no use.
func Start(ctx context.Context, dir string, list func() []int) (im *Image, err error) {
	for i := range maxStopAttempts {
		time.Sleep(time.Duration(i) * time.Millisecond)
		im = &Image{tracer: tracer{}, wake: make(chan chan error)}
		result := make(chan error)
		go im.runTracer(ctx, dir, list, result)
		err = <-result
		if !errors.Is(err, errProcessesChanged) {
			break
		}
	}
	return im, err
}

// Wake gives the memory back, and lets the processes continue. Its error wraps ErrKilled. Call it once.
func (im *Image) Wake() error {
	result := make(chan error)
	im.wake <- result
	return <-result
}

// NeedsWake reports whether a process has been told to exit, or has been killed.
func (im *Image) NeedsWake() bool {
	const stopSignals = 1<<(unix.SIGTERM-1) | 1<<(unix.SIGINT-1) | 1<<(unix.SIGQUIT-1)
	return slices.ContainsFunc(im.processes, func(p *process) bool {
		if proctable.IsStoppedWithoutSignals(p.pid, stopSignals) {
			return false
		}
		s := proctable.ReadStatus(p.pid)
		return s.Exited() || s.SignalMask("ShdPnd")&stopSignals != 0
	})
}

// runTracer is the life of the tracer, which to the kernel is one thread.
func (im *Image) runTracer(ctx context.Context, dir string, list func() []int, result chan error) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread() // the thread must not end: it may be the parent of a process that asks to die with it
	err := im.swapOut(ctx, dir, list)
	if err == nil {
		result <- nil
		result = <-im.wake
	}
	if !errors.Is(err, ErrKilled) {
		if failure := im.resume(); failure != nil {
			err = fmt.Errorf("%w: %v", ErrKilled, failure)
		}
	}
	if errors.Is(err, ErrKilled) {
		im.tracer.kill()
	}
	result <- err
	im.store.file.Remove()
	if tid, ok := errors.AsType[threadStuckError](err); ok {
		detachWhenStopped(int(tid))
	}
}

// swapOut holds the processes, and moves their memory to the file.
func (im *Image) swapOut(ctx context.Context, dir string, list func() []int) (err error) {
	if err := im.store.open(dir); err != nil {
		return err
	}
	if err := im.tracer.stopAll(ctx, list); err != nil {
		return err
	}
	im.since = time.Now()
	im.processes, err = inspectAll(ctx, im.tracer)
	if err != nil {
		return err
	}
	im.Bytes, err = im.store.save(ctx, im.processes)
	if err != nil {
		return err
	}
	for _, p := range im.processes {
		im.Total += proportionalMemory(p.pid)
	}
	im.Total = max(im.Total, im.Bytes)
	for _, p := range im.processes {
		im.emptied = true
		if err := p.suspendHugePages(); err != nil {
			return err
		}
		if err := p.discardPages(); err != nil {
			return err
		}
	}
	return nil
}

// swapIn writes the memory back, in the order that hugepages.go explains.
func (im *Image) swapIn() error {
	if err := im.store.restore(im.store.scattered); err != nil {
		return err
	}
	for _, p := range im.processes {
		if err := p.resumeHugePages(); err != nil {
			return err
		}
	}
	return im.store.restore(im.store.blocks)
}

// resume undoes as much of empty as has happened.
//
// A pause ends many timeouts at once. So children continue first, and catch up before their parent looks at them:
// gunicorn would kill workers that it has not heard from. The caller's request comes last, when the processes have
// seen which of their connections were closed meanwhile.
func (im *Image) resume() error {
	if im.emptied {
		if err := im.swapIn(); err != nil {
			return err
		}
		if err := im.tracer.checkAllStopped(); err != nil {
			return err // the others might wait for its locks forever
		}
	}
	var pause time.Duration
	if !im.since.IsZero() {
		pause = time.Since(im.since)
	}
	catchUp := min(max(pause/catchUpTimeDivisor, minCatchUpTime), maxCatchUpTime)
	deadline := time.Now().Add(catchUp)
	for _, p := range im.processes {
		p.subtractPauseFromTimeouts(pause)
		if err := p.reenterSyscall(); err != nil {
			return err
		}
		im.tracer.detachProcess(p.pid, deadline)
	}
	for _, pid := range im.tracer.pids() {
		im.tracer.detachProcess(pid, deadline)
	}
	return nil
}
