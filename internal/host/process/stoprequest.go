package process

import (
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/host/proctable"
)

// shellTrapDelay is how long a shell's trap may wait for the foreground command, such as the "sleep 1" of a loop.
const shellTrapDelay = time.Second

// stopRequest is the first step of a server's stop: the command gets the stop signal alone, as it does from tini, and
// stops its children in its own order.
//
// A shell does not pass the signal on to the command that it runs in the foreground: it dies, or its trap waits for the
// end of that command. So a foreground command gets the signal too: when the server's command has exited, or after
// shellTrapDelay if its shell has a trap. Likewise, a process group gets SIGTERM when it loses its supervisor, such as the
// shell of su -c.
type stopRequest struct {
	mu         sync.Mutex
	signal     syscall.Signal
	began      time.Time
	command    bool // it has received a signal that it does not ignore
	foreground []foregroundCommand
	supervised []proctable.Process // at the beginning
	delayed    bool                // a foreground command has waited for shellTrapDelay
	ended      time.Time           // zero until the step is over
}

type foregroundCommand struct {
	pid      int
	trapped  bool // its shell catches the signal
	signaled bool
}

// sendDueSignals sends the signals that are due, each once, and reports whether the step is over. Call it repeatedly.
func (s *stopRequest) sendDueSignals(c *Child, sig syscall.Signal) (over bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.ended.IsZero() {
		return true
	}
	if s.began.IsZero() {
		s.signal, s.began = sig, time.Now()
		if !c.exited() {
			s.foreground, s.supervised = s.findForeground(c), c.reaper.supervisedDaemons()
			s.command = s.sendSignal(c, c.pid)
		}
	}
	runs := s.command && !c.exited()
	s.foreground = slices.DeleteFunc(s.foreground, func(f foregroundCommand) bool { return !c.hasGroupMember(f.pid) })
	over = !runs
	for i := range s.foreground {
		f := &s.foreground[i]
		if !f.signaled && (!runs || f.trapped && time.Since(s.began) >= shellTrapDelay) {
			f.signaled, s.delayed = s.sendSignal(c, f.pid), s.delayed || runs
		}
		over = over && !f.signaled
	}
	if over {
		s.ended = time.Now()
	} else if len(s.supervised) > 0 {
		c.reaper.terminateGroups(slices.DeleteFunc(c.reaper.unsupervisedDaemons(), func(p proctable.Process) bool { return !proctable.Contains(s.supervised, p.PID) }))
	}
	return over
}

// extraGrace returns how much of its grace a foreground command has lost by waiting for a trap.
func (s *stopRequest) extraGrace() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.delayed {
		return shellTrapDelay
	}
	return 0
}

func (s *stopRequest) endTime() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.ended
}

// kill ends the step by killing the processes that have received the signal.
func (s *stopRequest) kill(c *Child) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, f := range s.foreground {
		if f.signaled && c.hasGroupMember(f.pid) {
			_ = syscall.Kill(f.pid, syscall.SIGKILL)
		}
	}
	if s.command {
		_ = c.signalLeaderOnly(syscall.SIGKILL)
	}
	s.ended = time.Now()
}

// signalFor returns the stop signal, or SIGTERM if pid ignores that one, as bash does with SIGQUIT. It returns 0 if
// pid ignores both.
func (s *stopRequest) signalFor(pid int) syscall.Signal {
	for _, sig := range []syscall.Signal{s.signal, syscall.SIGTERM} {
		if !ignoresSignal(pid, sig) {
			return sig
		}
	}
	return 0
}

// sendSignal reports whether pid has received a signal. The next step reports a process that may not be signaled.
func (s *stopRequest) sendSignal(c *Child, pid int) (signaled bool) {
	switch sig := s.signalFor(pid); {
	case sig == 0:
		return false
	case pid == c.pid:
		return c.signalLeaderOnly(sig) == nil
	default:
		return syscall.Kill(pid, sig) == nil
	}
}

// findForeground returns the commands that the shells in the group of c wait for.
func (s *stopRequest) findForeground(c *Child) (found []foregroundCommand) {
	members := c.groupAndOutputWriters()
	filters := c.pipeFilterProcesses(members)
	for _, shell := range members {
		if shell.Group != c.pid || !shell.IsShell() || proctable.Contains(filters, shell.PID) {
			continue
		}
		sig := s.signalFor(shell.PID)
		for _, p := range members {
			if p.Parent == shell.PID && p.Group == c.pid && !proctable.Contains(filters, p.PID) && !inBackground(p) {
				found = append(found, foregroundCommand{pid: p.PID, trapped: sig == 0 || shell.CatchesSignal(sig)})
			}
		}
	}
	return found
}

// inBackground reports whether p has one of the marks that a shell gives to a command before &: its input is /dev/null,
// and it ignores SIGINT. The program may have removed one.
func inBackground(p proctable.Process) bool {
	return p.HasNullInput() || ignoresSignal(p.PID, syscall.SIGINT)
}

func ignoresSignal(pid int, sig syscall.Signal) bool {
	if sig == syscall.SIGWINCH { // the only stop signal that is ignored by default
		return !proctable.Process{PID: pid}.CatchesSignal(sig)
	}
	return proctable.ReadStatus(pid).SignalMask("SigIgn")&(1<<(sig-1)) != 0
}

func (c *Child) exited() bool {
	select {
	case <-c.done:
		return true
	default:
		return false
	}
}

// hasGroupMember reports whether pid runs in the child's group.
func (c *Child) hasGroupMember(pid int) bool {
	group, err := syscall.Getpgid(pid)
	return err == nil && group == c.pid && !proctable.ReadStatus(pid).Exited()
}
