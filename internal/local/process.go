package local

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/process"
)

// watchdogProcess is the fwatchdog of a replica. It stops when weir ends, even if weir is killed,
// because the kernel then closes weir's end of a socket.
type watchdogProcess struct {
	*os.Process
	done   chan struct{}
	status process.Status // written before done is closed
	// finish waits until the output and the events are read. Call it after done is closed.
	finish func()
}

// outputDrainTimeout is how long weir waits for output after the end of a process.
const outputDrainTimeout = 2 * time.Second

// startProcess runs the program at path in the directory dir, and passes its output and its events to s.
func (s *watchdogSession) startProcess(path, dir string, env []string) (*watchdogProcess, error) {
	childEnd, parentEnd, err := socketPair()
	if err != nil {
		return nil, err
	}
	defer childEnd.Close()
	cmd := exec.Command(path)
	cmd.Dir, cmd.ExtraFiles = dir, []*os.File{childEnd} // descriptor 3
	cmd.Env = append(env, contract.EnvParentPipeFD+"=3")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // without signals from weir's terminal
	stdout, stdoutErr := cmd.StdoutPipe()
	stderr, stderrErr := cmd.StderrPipe()
	if err = cmp.Or(stdoutErr, stderrErr); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		_ = parentEnd.Close()
		if detailed, ok := errors.AsType[*os.PathError](err); ok { // the caller adds the path
			err = detailed.Err
		}
		return nil, err
	}
	s.process = cmd.Process
	s.events, _ = parentEnd.SyscallConn() // fails only for nil
	readEvents := func(fd uintptr) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.readEvents(fd)
	}
	var reading sync.WaitGroup
	reading.Go(func() { _ = s.events.Read(readEvents) })
	reading.Go(func() {
		_ = process.CopyLines(lineWriter(s.readStdout), stdout, maxLineLength, nil)
	})
	reading.Go(func() { _ = process.CopyLines(lineWriter(s.readStderr), stderr, maxLineLength, nil) })
	closeAll := func() { _, _, _ = stdout.Close(), stderr.Close(), parentEnd.Close() }
	p := &watchdogProcess{Process: cmd.Process, done: make(chan struct{}), finish: func() {
		defer time.AfterFunc(outputDrainTimeout, closeAll).Stop()
		reading.Wait()
		closeAll()
	}}
	go func() {
		defer close(p.done)
		state, err := p.Wait() // cmd.Wait would close the pipes before they are read
		p.status.Code = state.ExitCode()
		if err == nil && !state.Exited() {
			p.status = process.Status{Signal: state.Sys().(syscall.WaitStatus).Signal()}
		}
	}()
	return p, nil
}

// socketPair returns two connected sockets that no other process inherits.
func socketPair() (childEnd, parentEnd *os.File, err error) {
	syscall.ForkLock.RLock() // macOS has no SOCK_CLOEXEC
	defer syscall.ForkLock.RUnlock()
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, err
	}
	unix.CloseOnExec(fds[0])
	unix.CloseOnExec(fds[1])
	_ = unix.SetNonblock(fds[1], true)
	return os.NewFile(uintptr(fds[0]), "weir"), os.NewFile(uintptr(fds[1]), "fwatchdog"), nil
}

// closeInheritedOnExec hides descriptors from replicas that weir has inherited itself. Go hides
// only the descriptors that it opens.
func closeInheritedOnExec() {
	entries, _ := os.ReadDir("/dev/fd")
	for _, entry := range entries {
		if fd, err := strconv.Atoi(entry.Name()); err == nil && fd > 2 {
			unix.CloseOnExec(fd)
		}
	}
}

// directoryPattern matches the temporary directories of all instances of weir.
const directoryPattern = "weir-local-*"

// lockName is a file that is locked while weir runs. Without the lock, the directory belongs to an
// instance that was killed.
const lockName = "lock"

// makeDirectory creates and locks a directory for the temporary directories of the replicas.
func makeDirectory(parent string) (dir string, lock *os.File, err error) {
	for range 10 {
		dir, err = os.MkdirTemp(parent, directoryPattern)
		if err != nil {
			return "", nil, fmt.Errorf("temporary directory for replicas: %w; set TMPDIR to a writable directory", err)
		}
		path := filepath.Join(dir, lockName)
		lock, err = os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_EXCL, 0o600)
		if err != nil {
			continue
		}
		// Another instance that starts at the same time may have removed the directory.
		if err = unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB); err == nil {
			if _, err = os.Stat(path); err == nil {
				return dir, lock, nil
			}
		}
		_ = lock.Close()
	}
	return "", nil, fmt.Errorf("temporary directory for replicas: %w", err)
}

// maxKillRounds limits how often removeDirectoryAndProcesses searches for processes, because they may fork meanwhile.
const maxKillRounds = 20

// replicaVariable has the directory of a replica in the environment of its handler, so that weir finds the processes
// that a killed fwatchdog leaves.
const replicaVariable = "FWATCHDOG_REPLICA"

// environBelongsToDir reports whether an environment, whose variables follow zero bytes, is that of a fwatchdog or a handler
// whose directory is dir or inside it.
func environBelongsToDir(environ []byte, dir string) bool {
	has := func(name, end string) bool { return bytes.Contains(environ, []byte("\x00"+name+"="+dir+end)) }
	return has("TMPDIR", "/") || has("TMPDIR", "\x00") || has(replicaVariable, "/") || has(replicaVariable, "\x00")
}

// processExitPollInterval is how often removeDirectoryAndProcesses checks whether processes have ended.
const processExitPollInterval = 50 * time.Millisecond

// removeDirectoryAndProcesses removes a directory, and stops the processes that belong to it. After grace, or when abort is closed,
// it kills them.
func removeDirectoryAndProcesses(dir string, grace time.Duration, abort <-chan struct{}) (killed int) {
	left := signalProcesses(dir, unix.SIGTERM)
	for end := time.Now().Add(grace); left > 0 && time.Now().Before(end); left = signalProcesses(dir, 0) {
		select {
		case <-time.After(processExitPollInterval):
		case <-abort:
			end = time.Time{}
		}
	}
	for round := 0; left > 0 && round < maxKillRounds; round++ {
		left = signalProcesses(dir, unix.SIGKILL)
		killed = max(killed, left)
		time.Sleep(processExitPollInterval) // until they have released their files and ports
	}
	_ = os.RemoveAll(dir)
	return killed
}
