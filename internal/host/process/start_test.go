package process

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

func write(t *testing.T, path, text string, mode fs.FileMode) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := programtest.WriteFile(path, []byte(text), mode); err != nil {
		t.Fatal(err)
	}
}

//test:slow
func TestStartErrors(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	dir := t.TempDir()
	in := func(name string) string { return filepath.Join(dir, name) }
	write(t, in("plain"), "#!/bin/sh\n", 0o644)
	write(t, in("lost"), "#!/no/such/interpreter -x\n", 0o755)
	write(t, in("dos"), "#!/bin/sh\r\necho\r\n", 0o755)
	write(t, in("text"), "echo no interpreter line\n", 0o755)
	write(t, in("badelf"), "\x7fELF\x02\x01\x01 and then nothing of use", 0o755)
	write(t, in("empty"), "", 0o755)
	write(t, in("bin/sub/x"), "", 0o755)
	write(t, in("bin/nox"), "", 0o644)
	write(t, in("oldlibc"), elfWithLoader("/no/such/ld.so"), 0o755)

	for _, c := range []struct {
		name string
		spec Spec
		is   error
		text string // in the error
	}{
		{"no path", Spec{}, ErrNotFound, ""},
		{"not in PATH", Spec{Path: "no-such-program"}, ErrNotFound, "no-such-program: command not found"},
		{"not there", Spec{Path: in("nothing")}, ErrNotFound, in("nothing")},
		{"below a file", Spec{Path: in("plain/x")}, ErrNotFound, "not a directory"},
		{"name too long", Spec{Path: "/" + strings.Repeat("x", 300)}, ErrNotFound, "too long"},
		{"not executable", Spec{Path: in("plain")}, ErrNotExecutable, "permission denied"},
		{"directory", Spec{Path: dir}, ErrNotExecutable, "is a directory"},
		{"interpreter missing", Spec{Path: in("lost")}, ErrNotExecutable, `interpreter "/no/such/interpreter -x" is missing`},
		{"interpreter with CR", Spec{Path: in("dos")}, ErrNotExecutable, `"/bin/sh" is missing (the line ends in CR)`},
		{"no interpreter line", Spec{Path: in("text")}, ErrNotExecutable, "exec format error"},
		{"bad ELF", Spec{Path: in("badelf")}, ErrNotExecutable, "exec format error"},
		{"empty file", Spec{Path: in("empty")}, ErrNotExecutable, "exec format error"},
		{"loader missing", Spec{Path: in("oldlibc")}, ErrNotExecutable, "loader"},
		{"directory in PATH", Spec{Path: "sub", Env: []string{"PATH=" + in("bin")}}, ErrNotExecutable, in("bin/sub")},
		{"no x bit in PATH", Spec{Path: "nox", Env: []string{"PATH=/no/such:" + in("bin")}}, ErrNotExecutable, in("bin/nox")},
		{"no directory", Spec{Path: "/bin/true", Dir: in("nothing")}, fs.ErrNotExist, "working directory"},
		{"directory is a file", Spec{Path: "/bin/true", Dir: in("plain")}, syscall.ENOTDIR, "working directory"},
		{"NUL in an argument", Spec{Path: "/bin/true", Args: []string{"a\x00b"}}, ErrNotExecutable, "invalid argument"},
		{"arguments too long", Spec{Path: "/bin/true", Args: []string{strings.Repeat("x", 1<<20)}}, syscall.E2BIG, "/bin/true"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, err := r.Start(c.spec)
			if !errors.Is(err, c.is) || !strings.Contains(err.Error(), c.text) {
				t.Errorf("%v, want %v and %q", err, c.is, c.text)
			}
			for _, other := range []error{ErrNotFound, ErrNotExecutable} {
				if other != c.is && errors.Is(err, other) {
					t.Errorf("%v is also %v", err, other)
				}
			}
		})
	}
	wait(t, start(t, r, sh("exit 0"))) // the Reaper still works
}

// elfWithLoader returns the smallest ELF file for which the kernel opens a loader.
func elfWithLoader(loader string) string {
	const header, program = 64, 56
	b := make([]byte, header+2*program, 256)
	copy(b, "\x7fELF\x02\x01\x01")
	b[16], b[18], b[20] = 2, 62, 1 // executable, x86-64
	b[32], b[52], b[54], b[56] = header, header, program, 2
	interp := b[header:]
	interp[0], interp[4] = 3, 4 // PT_INTERP, readable
	interp[8] = byte(len(b))
	interp[32], interp[40] = byte(len(loader)+1), byte(len(loader)+1)
	load := b[header+program:]
	load[0], load[4], load[17], load[32], load[40] = 1, 5, 0x10, byte(header), byte(header)
	return string(b) + loader + "\x00"
}

func TestFindProgram(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	dir := t.TempDir()
	const script = "#!/bin/sh\nexit "
	write(t, filepath.Join(dir, "a/tool/not-a-program"), "", 0o644) // a directory of that name
	write(t, filepath.Join(dir, "b/tool"), script+"2\n", 0o644)     // not executable
	write(t, filepath.Join(dir, "c/tool"), script+"3\n", 0o755)
	write(t, filepath.Join(dir, "d/tool"), script+"4\n", 0o755)
	all := dir + "/a:" + dir + "/b:" + dir + "/c:" + dir + "/d"
	for _, c := range []struct {
		name string
		spec Spec
		code int
	}{
		{"first executable file", Spec{Path: "tool", Env: []string{"PATH=" + all}}, 3},
		{"first of two PATHs", Spec{Path: "tool", Env: []string{"PATH=" + dir + "/d", "PATH=" + all}}, 4},
		{"absolute path", Spec{Path: dir + "/d/tool"}, 4},
		{"relative to Dir", Spec{Path: "./tool", Dir: dir + "/c"}, 3},
		{"relative PATH, from Dir", Spec{Path: "tool", Dir: dir, Env: []string{"PATH=d"}}, 4},
		{"empty PATH entry is Dir", Spec{Path: "tool", Dir: dir + "/c", Env: []string{"PATH=:" + dir + "/d"}}, 3},
		{"no PATH", Spec{Path: "true"}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := wait(t, start(t, r, c.spec)).ExitCode(); got != c.code {
				t.Errorf("got %d, want %d", got, c.code)
			}
		})
	}
}

// A child has exactly the given arguments, directory, environment and three
// descriptors, and is the leader of its group.
func TestChildSetup(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	dir, err := filepath.EvalSymlinks(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	spec := sh(`pwd; echo "$0|$1|$2"; env | grep -e ^X= -e ^PATH= -e ^HOME= | sort; ulimit -n`)
	spec.Args = append(spec.Args, "zero", "", "a b")
	spec.Env = append(spec.Env, "X=1")
	spec.Dir = dir
	_, out := startPiped(t, r, spec)
	got, err := io.ReadAll(out)
	if err != nil {
		t.Fatal(err)
	}
	// Go raises the limit of its own descriptors. Children get the original limit, like
	// with os/exec.
	limit, err := exec.Command("sh", "-c", "ulimit -n").Output()
	if err != nil {
		t.Fatal(err)
	}
	want := dir + "\nzero||a b\n" + spec.Env[0] + "\nX=1\n" + string(limit)
	if string(got) != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	// The descriptors are the same as with os/exec: these three, those that this test
	// has inherited, and the directory that ls reads.
	theirs, err := exec.Command("ls", "/proc/self/fd").Output()
	if err != nil {
		t.Fatal(err)
	}
	file, err := os.Open(dir) // not inherited
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	_, out = startPiped(t, r, Spec{Path: "sh", Args: []string{"-c", "ls /proc/self/fd"}})
	if got, err := io.ReadAll(out); err != nil || string(got) != string(theirs) {
		t.Errorf("%q, %v, os/exec: %q", got, err, theirs)
	}

	c, _ := startPiped(t, r, sh("exec sleep 1000")) // it must still exist for Getpgid
	defer c.Signal(unix.SIGKILL)
	if group, err := unix.Getpgid(c.Pid()); err != nil || group != c.Pid() {
		t.Errorf("group %d of child %d, %v", group, c.Pid(), err)
	}
}

func TestEmptyEnvironment(t *testing.T) {
	t.Parallel()
	r := newReaper(t)
	_, out := startPiped(t, r, Spec{Path: "env"})
	if got, err := io.ReadAll(out); err != nil || len(got) > 0 {
		t.Errorf("%q, %v", got, err)
	}
}

func TestProcessLimit(t *testing.T) {
	t.Parallel()
	cmd := exec.Command("/proc/self/exe")
	if os.Getuid() == 0 { // the limit does not apply to root
		const unused = 1<<30 + 1
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: unused, Gid: unused, NoSetGroups: true}}
	}
	runHelper(t, cmd, "limit")
}

// helpLimit starts a child when its limit of processes is reached.
func helpLimit() error {
	r := NewReaper(false)
	// Threads count as processes: make the runtime create enough of them now.
	const threads = 8
	var locked, released sync.WaitGroup
	locked.Add(threads)
	for range threads {
		released.Go(func() {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			locked.Done()
			locked.Wait()
		})
	}
	released.Wait()
	spec := Spec{Path: "/bin/true"}
	var old unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NPROC, &old); err != nil {
		return err
	}
	none := old
	none.Cur = 1
	if err := unix.Setrlimit(unix.RLIMIT_NPROC, &none); err != nil {
		return err
	}
	_, err := r.Start(spec)
	if rerr := unix.Setrlimit(unix.RLIMIT_NPROC, &old); rerr != nil {
		return rerr
	}
	if !errors.Is(err, syscall.EAGAIN) {
		return fmt.Errorf("start above the limit: %v, want EAGAIN", err)
	}
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrNotExecutable) {
		return fmt.Errorf("start above the limit blames the program: %w", err)
	}
	c, err := r.Start(spec)
	if err != nil {
		return fmt.Errorf("start after the limit was raised: %w", err)
	}
	<-c.Done()
	r.Close()
	return nil
}

// openTerminal opens a pseudo terminal.
func openTerminal(t testing.TB) (master, slave *os.File) {
	t.Helper()
	master, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo terminals: %v", err)
	}
	t.Cleanup(func() { master.Close() })
	fd := int(master.Fd())
	number, err := unix.IoctlGetInt(fd, unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(fd, unix.TIOCSPTLCK, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	slave, err = os.OpenFile(filepath.Join("/dev/pts", strconv.Itoa(number)), os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo terminals: %v", err)
	}
	t.Cleanup(func() { slave.Close() })
	return master, slave
}

func TestTerminal(t *testing.T) {
	t.Parallel()
	master, slave := openTerminal(t)
	typed := make(chan error, 1)
	go func() {
		line, err := bufio.NewReader(master).ReadString('\n')
		if err == nil && !strings.Contains(line, "from the background") {
			err = errors.New(line)
		}
		_, werr := master.WriteString("hello\n")
		typed <- errors.Join(err, werr)
	}()
	cmd := exec.Command("/proc/self/exe")
	cmd.Stdin = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Setctty: true}
	runHelper(t, cmd, "terminal")
	if err := <-typed; err != nil {
		t.Error(err)
	}
}

// Start ignores a terminal that this process does not control.
func TestTerminalOfOtherSession(t *testing.T) {
	t.Parallel()
	_, slave := openTerminal(t)
	cmd := exec.Command("/proc/self/exe")
	cmd.Stdin = slave
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	runHelper(t, cmd, "notty")
}

// helpTerminal passes its controlling terminal to a child.
func helpTerminal() error {
	if !IsControllingTerminal(os.Stdin) {
		return errors.New("stdin is not the controlling terminal")
	}
	// Processes in the background stop when they write, unless they ignore SIGTTOU.
	settings, err := unix.IoctlGetTermios(0, unix.TCGETS)
	if err != nil {
		return err
	}
	settings.Lflag |= unix.TOSTOP
	if err := unix.IoctlSetTermios(0, unix.TCSETS, settings); err != nil {
		return err
	}
	r := NewReaper(false)
	defer r.Close()
	out, in, err := os.Pipe()
	if err != nil {
		return err
	}
	// -m: the shell must be able to change the foreground group, too.
	c, err := r.Start(Spec{
		Path: "sh", Args: []string{"-mc", "read line && echo got $line; sh -c 'exit 4' <&0; exit $?"},
		Env: os.Environ(), Stdin: os.Stdin, Stdout: in, Terminal: os.Stdin,
	})
	if err != nil {
		return err
	}
	in.Close()
	if foreground, err := unix.IoctlGetInt(0, unix.TIOCGPGRP); err != nil || foreground != c.Pid() {
		return fmt.Errorf("foreground group is %d, the child's is %d, %w", foreground, c.Pid(), err)
	}
	// The test answers this line with the one that the child reads.
	if _, err := os.Stdin.WriteString("from the background\n"); err != nil {
		return err
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "got hello\n" {
		return fmt.Errorf("child printed %q, %w", line, err)
	}
	<-c.Done()
	if got := c.Status().ExitCode(); got != 4 {
		return fmt.Errorf("exit code %d", got)
	}
	return nil
}

// helpNoTerminal passes a terminal that is not its controlling terminal.
func helpNoTerminal() error {
	if IsControllingTerminal(os.Stdin) {
		return errors.New("stdin is the controlling terminal")
	}
	r := NewReaper(false)
	defer r.Close()
	c, err := r.Start(Spec{Path: "/bin/true", Terminal: os.Stdin})
	if err != nil {
		return err
	}
	<-c.Done()
	if c.Status() != (Status{}) {
		return errors.New(c.Status().String())
	}
	return nil
}
