package process

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/proctable"
)

// Start wraps these errors, with the path and the cause, if a program cannot be
// executed. Shells exit with 127 and 126 in these cases.
var (
	ErrNotFound      = errors.New("command not found")
	ErrNotExecutable = errors.New("command not executable")
)

// defaultPath is where execvp searches if the environment has no PATH.
const defaultPath = "/bin:/usr/bin"

// Start starts a child as the leader of a new process group. Errors wrap ErrNotFound,
// ErrNotExecutable, ErrClosed or the errno, for example EAGAIN if the limit of
// processes is reached.
func (r *Reaper) Start(s Spec) (*Child, error) {
	path, err := s.findProgram()
	if err != nil {
		return nil, err
	}
	c := &Child{server: s.Server, reaper: r, done: make(chan struct{})}
	if err := r.fork(c, path, &s); err != nil {
		return nil, startError(s, path, err)
	}
	return c, nil
}

// fork starts c and registers it in r.children.
func (r *Reaper) fork(c *Child, path string, s *Spec) error {
	r.forks.RLock()
	defer r.forks.RUnlock()
	null, err := r.devNull()
	if err != nil {
		return err
	}
	attr := syscall.ProcAttr{
		Dir:   s.Dir,
		Env:   s.Env,
		Files: make([]uintptr, 3),
		Sys:   &syscall.SysProcAttr{Setpgid: true},
	}
	for i, f := range [...]*os.File{s.Stdin, s.Stdout, s.Stderr} {
		if f == nil {
			f = null
		}
		attr.Files[i] = f.Fd()
		if f != os.Stdout && f != os.Stderr { // their other writers and filters are not the child's
			c.pipes[i] = proctable.OwnPipe(attr.Files[i])
		}
	}
	if s.Terminal != nil {
		attr.Sys.Foreground = true
		attr.Sys.Ctty = int(s.Terminal.Fd())
	}
	argv := append([]string{s.Path}, s.Args...)
	r.oomScore.addPendingForks(1)
	defer r.oomScore.addPendingForks(-1)
	pid, err := syscall.ForkExec(path, argv, &attr)
	switch {
	case s.Terminal == nil:
	case err == nil:
		// Not earlier, because the child would inherit it.
		signal.Ignore(syscall.SIGTTIN, syscall.SIGTTOU)
	case errors.Is(err, syscall.ENOTTY), errors.Is(err, syscall.EPERM), errors.Is(err, syscall.ENXIO):
		// This process does not control the terminal.
		attr.Sys.Foreground = false
		pid, err = syscall.ForkExec(path, argv, &attr)
	}
	runtime.KeepAlive(s)
	if err != nil {
		return err
	}
	c.pid = pid
	r.mu.Lock()
	r.children[pid] = c
	r.mu.Unlock()
	return nil
}

// devNull opens /dev/null once. It returns ErrClosed if the Reaper is closed.
func (r *Reaper) devNull() (*os.File, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed {
		return nil, ErrClosed
	}
	if r.null == nil {
		f, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
		if err != nil {
			return nil, err
		}
		r.null = f
	}
	return r.null, nil
}

// findProgram searches PATH like execvp. If no executable file is found, the error is
// about the first file with that name that is not executable.
func (s *Spec) findProgram() (string, error) {
	if s.Path == "" {
		return "", fmt.Errorf("empty path: %w", ErrNotFound)
	}
	if strings.Contains(s.Path, "/") {
		return s.Path, nil
	}
	var notExecutable error
	for _, dir := range filepath.SplitList(s.searchPath()) {
		if dir == "" {
			dir = "."
		}
		file := dir + "/" + s.Path
		err := checkExecutable(s.resolvePath(file))
		if err == nil {
			return file, nil
		}
		if notExecutable == nil && errors.Is(err, syscall.EACCES) {
			notExecutable = fmt.Errorf("%s: %w: %w", file, ErrNotExecutable, err)
		}
	}
	if notExecutable != nil {
		return "", notExecutable
	}
	return "", fmt.Errorf("%s: %w", s.Path, ErrNotFound)
}

func (s *Spec) searchPath() string {
	for _, kv := range s.Env {
		if v, ok := strings.CutPrefix(kv, "PATH="); ok {
			return v
		}
	}
	return defaultPath
}

// resolvePath translates a path that is relative to the working directory of the child.
func (s *Spec) resolvePath(file string) string {
	if s.Dir == "" || filepath.IsAbs(file) {
		return file
	}
	return filepath.Join(s.Dir, file)
}

func checkExecutable(file string) error {
	var st unix.Stat_t
	if err := unix.Stat(file, &st); err != nil {
		return err
	}
	if st.Mode&unix.S_IFMT != unix.S_IFREG {
		return syscall.EACCES
	}
	return unix.Faccessat(unix.AT_FDCWD, file, unix.X_OK, unix.AT_EACCESS)
}

// startError finds out which of its possible causes an errno of ForkExec has.
func startError(s Spec, path string, err error) error {
	file := s.resolvePath(path)
	switch {
	case errors.Is(err, ErrClosed):
		return err
	case errors.Is(err, syscall.ENOENT), errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.EACCES):
		if s.Dir != "" {
			if st, derr := os.Stat(s.Dir); derr != nil {
				return fmt.Errorf("working directory: %w", derr)
			} else if !st.IsDir() {
				return fmt.Errorf("working directory %s: %w", s.Dir, syscall.ENOTDIR)
			}
		}
	}
	switch {
	case errors.Is(err, syscall.ENOENT):
		if _, serr := os.Stat(file); serr == nil {
			return fmt.Errorf("%s: %w: %s", path, ErrNotExecutable, describeMissingInterpreter(file))
		}
		return fmt.Errorf("%s: %w", path, ErrNotFound)
	case errors.Is(err, syscall.ENOTDIR), errors.Is(err, syscall.ELOOP), errors.Is(err, syscall.ENAMETOOLONG):
		return fmt.Errorf("%s: %w: %w", path, ErrNotFound, err)
	case errors.Is(err, syscall.EACCES):
		if st, serr := os.Stat(file); serr == nil && st.IsDir() {
			return fmt.Errorf("%s: %w: is a directory", path, ErrNotExecutable)
		}
		return fmt.Errorf("%s: %w: %w", path, ErrNotExecutable, err)
	case errors.Is(err, syscall.ENOEXEC), errors.Is(err, syscall.ETXTBSY),
		errors.Is(err, errBadFormat), errors.Is(err, syscall.EINVAL):
		return fmt.Errorf("%s: %w: %w", path, ErrNotExecutable, err)
	}
	return fmt.Errorf("%s: %w", path, err)
}

// describeMissingInterpreter explains why exec returned ENOENT for a file that exists: the
// interpreter of a script or the loader of a binary is missing.
func describeMissingInterpreter(file string) string {
	const binary = "its dynamic loader is missing (built for another libc?)"
	f, err := os.Open(file)
	if err != nil {
		return binary
	}
	defer f.Close()
	head := make([]byte, 256) // the kernel reads as much of a #! line
	n, _ := io.ReadFull(f, head)
	line, _, _ := bytes.Cut(head[:n], []byte("\n"))
	if !bytes.HasPrefix(line, []byte("#!")) {
		return binary
	}
	if bytes.HasSuffix(line, []byte("\r")) {
		return fmt.Sprintf("its interpreter %q is missing (the line ends in CR)", bytes.TrimSpace(line[2:]))
	}
	return fmt.Sprintf("its interpreter %q is missing", bytes.TrimSpace(line[2:]))
}
