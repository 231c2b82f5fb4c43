package watchdog

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"time"

	psprocess "github.com/shirou/gopsutil/v3/process"
)

// hasDescendants reports whether a process of the handler still runs: in its process
// group, or as an orphan whose parent is now this process.
func (w *Watchdog) hasDescendants() bool {
	if !errors.Is(w.child.Signal(0), os.ErrProcessDone) {
		return true
	}
	return w.ownsProcess() && len(ownChildren()) > 0
}

// ownChildren returns the running processes whose parent is this process.
func ownChildren() (children []*psprocess.Process) {
	all, _ := psprocess.Processes()
	for _, p := range all {
		if parent, err := p.Ppid(); err == nil && int(parent) == os.Getpid() && !isZombie(p) {
			children = append(children, p)
		}
	}
	return children
}

// maxKillRounds limits how often killOrphans looks for processes: they may fork meanwhile.
const maxKillRounds = 20

// killOrphans kills the processes that the handler has left. If this process is PID 1 of a container,
// the kernel does that.
func (w *Watchdog) killOrphans() {
	if !w.ownsProcess() || os.Getpid() == 1 {
		return
	}
	for range maxKillRounds {
		children := ownChildren()
		if len(children) == 0 {
			return
		}
		for _, p := range children {
			_ = p.Kill()
		}
		time.Sleep(idlePollInterval) // until they are reaped
	}
}

func isZombie(p *psprocess.Process) bool {
	status, err := p.Status()
	return err == nil && len(status) > 0 && strings.EqualFold(status[0], psprocess.Zombie)
}

// stopHandler terminates the child and collects its last output. err is the
// result of Run: after ErrKilled the child is killed immediately.
func (w *Watchdog) stopHandler(err error) {
	if w.child == nil {
		return
	}
	if errors.Is(err, ErrKilled) {
		_ = w.child.Kill()
	} else {
		w.terminateHandler()
	}
	w.awaitGroupExit()
	_ = w.child.Kill() // the rest of its process group
	<-w.child.Done()
	w.stopForwarding()
	copied := make(chan struct{})
	go func() { w.handlerOutput.Wait(); close(copied) }()
	select {
	case <-copied:
	case <-time.After(outputTimeout):
	}
}

// terminateHandler sends SIGTERM once. Many servers abort their work after a second one.
func (w *Watchdog) terminateHandler() {
	if !w.terminated {
		w.terminated = true
		_ = w.child.Signal(syscall.SIGTERM) // fails if the group has exited
	}
}

// awaitGroupExit waits until all processes of the handler's group have exited, at most
// for kill_grace or until Kill is called. It does not wait only for the child, because
// that may be a shell which has started the handler.
func (w *Watchdog) awaitGroupExit() {
	grace := time.NewTimer(w.cfg.KillGrace)
	defer grace.Stop()
	tick := time.NewTicker(idlePollInterval)
	defer tick.Stop()
	for !errors.Is(w.child.Signal(0), os.ErrProcessDone) {
		select {
		case <-tick.C:
		case <-grace.C:
			w.log.printf("the handler still runs %s after SIGTERM (kill_grace): killing it", w.cfg.KillGrace)
			return
		case <-w.kill:
			return
		}
	}
}
