package main

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"sync"
	"syscall"

	"golang.org/x/sys/unix"
)

// spin is a loop that ends with its parent.
const spin = `while kill -0 $PPID; do i=0; while [ $((i += 1)) -lt 10000 ]; do :; done; done`

// awake returns a case that runs while no processor sleeps, like Linux's idle=poll. A virtual processor takes
// from 30 µs to milliseconds to wake up, depending on the other guests of its host. Latencies below a
// millisecond would mostly measure that. The loops get only the time that no other process wants.
//
// It does not suit a case in which many threads run in bursts. Linux moves a waiting thread to another processor
// when that becomes idle, which the loops prevent.
func awake(run func(context.Context, settings, *report) error) func(context.Context, settings, *report) error {
	return func(ctx context.Context, s settings, r *report) error {
		var allowed unix.CPUSet
		if err := unix.SchedGetaffinity(0, &allowed); err != nil {
			return err
		}
		var loops sync.WaitGroup
		defer loops.Wait()
		spinning, stop := context.WithCancel(ctx)
		defer stop()
		for cpu, left := 0, allowed.Count(); left > 0; cpu++ {
			if !allowed.IsSet(cpu) {
				continue
			}
			left--
			loop := exec.CommandContext(spinning, "/bin/sh", "-c", spin)
			loop.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
			if err := loop.Start(); err != nil {
				return err
			}
			loops.Go(func() { _ = loop.Wait() }) // the error is that it was killed
			var one unix.CPUSet
			one.Set(cpu)
			pid := loop.Process.Pid
			if err := errors.Join(unix.SchedSetAttr(pid, &unix.SchedAttr{Policy: unix.SCHED_IDLE}, 0), unix.SchedSetaffinity(pid, &one)); err != nil {
				return fmt.Errorf("keeping processor %d awake: %w", cpu, err)
			}
		}
		return run(ctx, s, r)
	}
}
