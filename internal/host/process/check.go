package process

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
)

const (
	// execHeaderSize is how much of a file the kernel reads to find its format.
	execHeaderSize = 256
	// maxInterpreters is how many scripts may be each other's interpreter, as in Linux.
	maxInterpreters = 5
)

// ExecChecker finds out whether a program can be started, without running it. It is not safe for
// concurrent use.
type ExecChecker struct {
	Reaper *Reaper
	Spec   Spec

	tried    os.FileInfo // the file of the last call of tryExec
	triedErr error
}

// Check returns an error that wraps ErrNotFound or ErrNotExecutable if the program, its
// interpreter or its dynamic loader cannot be executed. In case of doubt it returns nil.
func (c *ExecChecker) Check() error { return c.checkCommand(c.Spec.Path, 0) }

// checkCommand checks a program that is searched in PATH.
func (c *ExecChecker) checkCommand(name string, depth int) error {
	s := c.Spec
	s.Path = name
	path, err := s.findProgram()
	if err != nil {
		return err
	}
	return c.checkFile(path, depth)
}

func (c *ExecChecker) checkFile(path string, depth int) error {
	file := c.Spec.resolvePath(path)
	if err := checkExecutable(file); err != nil {
		return keepPermanentError(startError(c.Spec, path, err))
	}
	f, err := os.Open(file)
	if err != nil {
		return nil // a program need not be readable
	}
	defer f.Close()
	head := make([]byte, execHeaderSize)
	n, err := f.ReadAt(head, 0)
	if err != nil && err != io.EOF {
		return nil
	}
	if line, ok := bytes.CutPrefix(head[:n], []byte("#!")); ok {
		line, _, _ = bytes.Cut(line, []byte("\n"))
		if problem := c.checkInterpreter(string(line), depth); problem != "" {
			return fmt.Errorf("%s: %w: %s", path, ErrNotExecutable, problem)
		}
		return nil
	}
	if runtime.GOOS != "linux" {
		return nil
	}
	loader, native := elfLoader(f)
	if native && (loader == "" || checkExecutable(loader) == nil) {
		return nil
	}
	// Only the kernel knows whether it has an emulator for this format.
	err = c.tryExec(f)
	switch {
	case err == nil:
		return nil
	case native:
		return fmt.Errorf("%s: %w: its dynamic loader %q is missing (built for another libc?)", path, ErrNotExecutable, loader)
	case errors.Is(err, syscall.ENOEXEC):
		return fmt.Errorf("%s: %w: %w (neither a program for %s nor a script that begins with #!)", path, ErrNotExecutable, err, runtime.GOARCH)
	}
	return keepPermanentError(startError(c.Spec, path, err))
}

// keepPermanentError returns err if it is about the program, and nil if it is about a lack of resources.
func keepPermanentError(err error) error {
	if errors.Is(err, ErrNotFound) || errors.Is(err, ErrNotExecutable) {
		return err
	}
	return nil
}

// checkInterpreter returns what is wrong with the text after #!, or "".
func (c *ExecChecker) checkInterpreter(line string, depth int) (problem string) {
	words := strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' })
	if len(words) == 0 {
		return "its #! line names no interpreter"
	}
	if depth >= maxInterpreters {
		return "too many levels of interpreters"
	}
	name := words[0]
	err := c.checkFile(name, depth+1)
	if err == nil && filepath.Base(name) == "env" {
		if len(words) > 2 && words[1] == "-S" {
			words, line = words[1:], strings.TrimSuffix(line, "\r") // env -S takes CR for a space
			words[1] = strings.TrimSuffix(words[1], "\r")
		} else if len(words) > 2 && runtime.GOOS == "linux" {
			words[1] = strings.Join(words[1:], " ") // Linux passes the rest of the line as one argument
		}
		// Options, variables and quotes can change what env runs.
		if len(words) > 1 && !strings.HasPrefix(words[1], "-") && !strings.ContainsAny(words[1], `=$"'\`) && c.hasPathVariable() {
			name = words[1]
			err = c.checkCommand(name, depth+1)
		}
	}
	// Shells fail on a CR after their options, too. Perl and Ruby accept it.
	if strings.HasSuffix(line, "\r") && (err != nil || strings.HasSuffix(name, "sh")) {
		return "its #! line ends in CR: convert the file from CRLF to LF line endings"
	}
	switch {
	case err == nil:
		return ""
	case errors.Is(err, ErrNotFound):
		return fmt.Sprintf("its interpreter %q is missing", name)
	}
	return "its interpreter " + err.Error()
}

// hasPathVariable reports whether PATH is set. Without it, the directories that env searches depend on its libc.
func (c *ExecChecker) hasPathVariable() bool { return c.Spec.searchPath() != defaultPath }

// tryExec returns the error of executing f. The process is traced, so it stops before its first
// instruction, and is then killed. The result is reused until the file changes.
func (c *ExecChecker) tryExec(f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return nil
	}
	if c.tried != nil && os.SameFile(info, c.tried) && info.Size() == c.tried.Size() && info.ModTime().Equal(c.tried.ModTime()) {
		return c.triedErr
	}
	runtime.LockOSThread() // the tracer is a thread: if it ended, the process would continue
	defer runtime.UnlockOSThread()
	c.Reaper.forks.RLock() // keeps the Reaper from taking the process for an orphan
	defer c.Reaper.forks.RUnlock()
	pid, err := syscall.ForkExec(f.Name(), []string{f.Name()}, &syscall.ProcAttr{Sys: &syscall.SysProcAttr{Ptrace: true}})
	if err == nil {
		_ = syscall.Kill(pid, syscall.SIGKILL)
		for {
			var status syscall.WaitStatus
			if _, err := syscall.Wait4(pid, &status, 0, nil); err != syscall.EINTR && (err != nil || !status.Stopped()) {
				break
			}
		}
	}
	switch err {
	case syscall.EPERM, syscall.ENOSYS, syscall.EACCES: // tracing is not allowed
		err = nil
	case nil, syscall.ENOEXEC:
	default: // may change although the file does not
		return err
	}
	c.tried, c.triedErr = info, err
	return err
}

// elfMachines are the values of e_machine for the 64-bit little-endian architectures.
var elfMachines = map[string]uint16{"amd64": 62, "arm64": 183, "ppc64le": 21, "riscv64": 243}

// elfLoader returns the dynamic loader of an ELF program, or "" if it needs none. native is false
// if f is not certainly a program for this architecture. The package debug/elf would add
// decompressors and DWARF to fwatchdog.
func elfLoader(f io.ReaderAt) (loader string, native bool) {
	const (
		executable, sharedObject = 2, 3 // e_type
		interpreter              = 3    // p_type
		entrySize                = 56
		maxEntries, maxPath      = 1024, 4096
	)
	le := binary.LittleEndian
	var header [64]byte
	if _, err := f.ReadAt(header[:], 0); err != nil || string(header[:6]) != "\x7fELF\x02\x01" {
		return "", false
	}
	kind, machine, entries := le.Uint16(header[16:]), le.Uint16(header[18:]), int(le.Uint16(header[56:]))
	if kind != executable && kind != sharedObject || machine == 0 || machine != elfMachines[runtime.GOARCH] || entries == 0 || entries > maxEntries {
		return "", false
	}
	table := make([]byte, entries*entrySize)
	if _, err := f.ReadAt(table, int64(le.Uint64(header[32:]))); err != nil {
		return "", false
	}
	for ; len(table) > 0; table = table[entrySize:] {
		if le.Uint32(table) == interpreter {
			path := make([]byte, min(le.Uint64(table[32:]), maxPath))
			if _, err := f.ReadAt(path, int64(le.Uint64(table[8:]))); err != nil {
				return "", false
			}
			path, _, _ = bytes.Cut(path, []byte{0})
			return string(path), true
		}
	}
	return "", true
}
