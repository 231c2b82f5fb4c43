package child

import (
	"cmp"
	"encoding/json"
	"errors"
	"io"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/process"
)

// watchdog is a running fwatchdog. It stops when weir ends, even if weir is killed, because the kernel then closes
// weir's end of a socket.
type watchdog struct {
	*os.Process
	stdout, stderr io.ReadCloser
	socket         *os.File
	raw            syscall.RawConn // of socket
	exited         chan struct{}
	status         process.Status // written before exited is closed
}

// startWatchdog runs the program at path in the directory dir.
func startWatchdog(path, dir string, env []string) (*watchdog, error) {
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
	w := &watchdog{Process: cmd.Process, stdout: stdout, stderr: stderr, socket: parentEnd, exited: make(chan struct{})}
	w.raw, _ = parentEnd.SyscallConn() // fails only for nil
	go func() {
		defer close(w.exited)
		state, err := w.Wait() // cmd.Wait would close the pipes before they are read
		w.status.Code = state.ExitCode()
		if err == nil && !state.Exited() {
			w.status = process.Status{Signal: state.Sys().(syscall.WaitStatus).Signal()}
		}
	}()
	return w, nil
}

func (w *watchdog) send(message contract.ControlMessage) {
	line, _ := json.Marshal(message) // never fails
	w.write(append(line, '\n'))
}

// write never blocks. The socket's buffer suffices, because weir waits for answers.
func (w *watchdog) write(data []byte) {
	_ = w.raw.Control(func(fd uintptr) { _, _ = unix.Write(int(fd), data) })
}

// closeStreams also ends their readers.
func (w *watchdog) closeStreams() {
	_ = w.stdout.Close()
	_ = w.stderr.Close()
	_ = w.socket.Close()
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
