package fwatchdog_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// A program never runs with wrong memory: it is stopped if hibernation is not safe, and killed if that fails.

// wantOrdinaryStops checks that the handler gets SIGTERM with its memory intact at each sleep, and that the log has the reason once.
func (w subject) wantOrdinaryStops(reason string) {
	w.t.Helper()
	for i, want := range []string{"0", "0 1", "0 1 1"} {
		if i > 0 {
			w.count(1)
		}
		eventually(w.t, "the handler saves "+want, func() bool {
			if strings.Contains(w.Log.String(), "and has freed") {
				w.t.Fatal("the handler hibernates")
			}
			return w.saved() == want
		})
	}
	w.wantMetric(hibernationsOK, 0)
	w.wantMetric(hibernationsRefused, 3)
	w.wantMetric(hibernationsLost, 0)
	if all, right := w.logLines("cannot hibernate"), w.logLines("cannot hibernate", reason); all != 1 || right != 1 {
		w.t.Errorf("the log has %d refusals, %d of them with %q; want one", all, right, reason)
	}
	w.wantExit(0)
}

// needTrait skips the test if this machine does not let "subject counter" have the trait.
func needTrait(t *testing.T, cmd *exec.Cmd, trait string) {
	t.Helper()
	try := exec.Command("./subject", "counter", trait)
	try.Dir, try.SysProcAttr, try.Env = cmd.Dir, cmd.SysProcAttr, []string{}
	if out, err := try.CombinedOutput(); err != nil {
		t.Skipf("%s is not available: %v: %s", trait, err, out)
	}
}

// someDevice returns a device of the class misc, as that of KVM.
func someDevice() string {
	names, _ := filepath.Glob("/dev/*")
	for _, name := range names {
		var file unix.Stat_t
		if unix.Stat(name, &file) == nil && file.Mode&unix.S_IFMT == unix.S_IFCHR && unix.Major(file.Rdev) == 10 {
			return name
		}
	}
	return "/dev/kvm"
}

//test:slow
func TestHibernationRefusesUnsafePrograms(t *testing.T) {
	t.Parallel()
	for trait, reason := range map[string]string{
		"mlock":                  "locked",
		"device=" + someDevice(): someDevice(),
		"io_uring":               "set deny_io_uring=true",
		"mapped-io_uring":        "io_uring",
		"hidden-io_uring":        "io_uring",
		"smallest-io_uring":      "io_uring",
		"shared-io_uring":        "io_uring",
		"huge-io_uring":          "io_uring",
		"thread-io_uring":        "io_uring",
		"aio":                    "AIO",
		"userfaultfd":            "userfaultfd",
		"tracer":                 "another tracer",
		"undumpable":             "forbids ptrace",
		"seccomp":                "seccomp filter of its own",
		"user=12000":             "another user",
	} {
		name, _, _ := strings.Cut(trait, "=")
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			if name == "user" {
				cmd.SysProcAttr.Credential = nil
			}
			needTrait(t, cmd, trait)
			startSubjectBy(t, cmd, "counter "+trait).wantOrdinaryStops(reason)
		})
	}
}

// A container's seccomp profile applies to fwatchdog and to the handler.
//
//test:slow
func TestHibernationRefusedBySeccomp(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		call   int
		reason string
	}{
		"ptrace":            {unix.SYS_PTRACE, "forbids ptrace"},
		"process_vm_readv":  {unix.SYS_PROCESS_VM_READV, "process_vm_"},
		"process_vm_writev": {unix.SYS_PROCESS_VM_WRITEV, "process_vm_"},
		"madvise":           {unix.SYS_MADVISE, "cannot free its memory"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			needTrait(t, cmd, "seccomp")
			cmd.Path, cmd.Args = filepath.Join(cmd.Dir, "subject"), []string{"subject", "forbid", fmt.Sprint(c.call), cmd.Path}
			startSubjectBy(t, cmd, "counter").wantOrdinaryStops(c.reason)
		})
	}
}

// Data that looks like an io_uring is no reason for a stop, also if a profile forbids the call that tells them apart.
//
//test:slow
func TestHibernationAcceptsDataThatLooksLikeARing(t *testing.T) {
	t.Parallel()
	for _, filter := range []string{"none", "forbid", "kill-at"} {
		t.Run(filter, func(t *testing.T) {
			t.Parallel()
			cmd := subjectCommand(t)
			if filter != "none" {
				needTrait(t, cmd, "seccomp")
				cmd.Path, cmd.Args = filepath.Join(cmd.Dir, "subject"), []string{"subject", filter, fmt.Sprint(unix.SYS_IO_URING_ENTER), cmd.Path}
			}
			w := startSubjectBy(t, cmd, "counter lookalike")
			for i := range 3 {
				w.count(i + 1)
				w.waitHibernated()
			}
		})
	}
}

// afterShell returns a subjectCommand that first runs a script, as the user of the test and with mounts of its own.
// It skips the test if the script fails.
func afterShell(t *testing.T, script string) *exec.Cmd {
	t.Helper()
	dir := subjectCommand(t).Dir
	cmd := inMountNamespace(t, "cd "+dir+" && mkdir -p disk && "+script)
	cmd.Dir = dir
	return cmd
}

//test:slow
func TestHibernationNeedsADisk(t *testing.T) {
	t.Parallel()
	t.Run("full", func(t *testing.T) {
		t.Parallel()
		cmd := afterShell(t, "rm -f image && truncate -s 2M image && PATH=$PATH:/usr/sbin:/sbin mkfs.ext4 -q -O ^has_journal image && mount -o loop image disk")
		startSubjectBy(t, cmd, "counter", "hibernate_dir="+cmd.Dir+"/disk").wantOrdinaryStops("too full")
	})
	t.Run("write fails halfway", func(t *testing.T) {
		t.Parallel()
		cmd := subjectCommand(t)
		cmd.Path, cmd.Args = "/bin/sh", []string{"sh", "-c", "ulimit -f 1024 && exec ./fwatchdog"}
		startSubjectBy(t, cmd, "counter").wantOrdinaryStops("cannot be written")
	})
	t.Run("tmpfs", func(t *testing.T) {
		t.Parallel()
		var fs unix.Statfs_t
		if unix.Statfs("/dev/shm", &fs) != nil || fs.Type != unix.TMPFS_MAGIC {
			t.Skip("/dev/shm is no tmpfs")
		}
		cmd := subjectCommand(t)
		w := startCommand(t, cmd, subjectSettings(cmd, "counter", "hibernate_dir=/dev/shm")...)
		if w.Wait() == 0 || w.logLines("hibernate_dir", "in memory") != 1 {
			t.Errorf("exit code %d, want an error that names the setting and the reason", w.ExitCode())
		}
	})
}

// memoryFile opens the file of a hibernated handler, which only root can do.
func (w subject) memoryFile() *os.File {
	w.t.Helper()
	if os.Getuid() != 0 {
		w.t.Skip("only root can open the file")
	}
	links, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", w.Pid()))
	for _, link := range links {
		if target, _ := os.Readlink(link); strings.HasPrefix(target, w.Dir) && strings.HasSuffix(target, "(deleted)") {
			if f, err := os.OpenFile(link, os.O_RDWR, 0); err == nil {
				w.t.Cleanup(func() { f.Close() })
				return f
			}
		}
	}
	w.t.Fatal("fwatchdog has no file that can be opened")
	return nil
}

// startWatched returns a hibernated handler with a worker. Both have a signal that would show if they ran again.
func startWatched(t *testing.T) (w subject, processes []programtest.Process) {
	t.Helper()
	w = startSubject(t, "counter worker")
	w.do("GET", "/uncounted", "") // no connection from its start is left that would wake it
	w.waitHibernated()
	processes = w.waitProcesses(2)
	for _, p := range processes {
		sendSignal(t, p.Pid, unix.SIGUSR1)
	}
	return w, processes
}

func (w subject) continued() bool {
	_, err := os.Stat(filepath.Join(w.Dir, "continued"))
	return err == nil
}

func (w subject) wantKilled(processes []programtest.Process) {
	w.t.Helper()
	if wantGone(w.t, processes); w.continued() || w.saved() != "" {
		w.t.Error("the handler has continued")
	}
}

//test:slow
func TestHibernationThatFailsKillsTheHandler(t *testing.T) {
	t.Parallel()
	changeFile := func(change func(f *os.File, size int64) error) func(subject, []programtest.Process) {
		return func(w subject, _ []programtest.Process) {
			f := w.memoryFile()
			info, _ := f.Stat()
			if err := change(f, info.Size()); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	kill := func(i int) func(subject, []programtest.Process) {
		return func(w subject, processes []programtest.Process) {
			sendSignal(w.t, processes[i].Pid, unix.SIGKILL)
			wantGone(w.t, processes) // without a request
		}
	}
	for name, harm := range map[string]func(subject, []programtest.Process){
		"last bit of the file": changeFile(func(f *os.File, size int64) error {
			var b [1]byte
			f.ReadAt(b[:], size-1)
			_, err := f.WriteAt([]byte{b[0] ^ 1}, size-1)
			return err
		}),
		"shortened file": changeFile(func(f *os.File, size int64) error { return f.Truncate(size - 4096) }),
		"killed parent":  kill(0),
		"killed worker":  kill(1),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, processes := startWatched(t)
			harm(w, processes)
			if pid := w.count(1); slices.ContainsFunc(processes, func(p programtest.Process) bool { return p.Pid == pid }) {
				t.Error("the same process has responded")
			}
			w.wantKilled(processes)
			w.waitHibernated()
			w.count(2)
			w.wantMetric(hibernationsLost, 1)
			if n := w.logLines("error:", "was killed"); n != 1 {
				t.Errorf("the log reports the loss %d times", n)
			}
			w.wantExit(0)
		})
	}
	t.Run("killed fwatchdog", func(t *testing.T) {
		t.Parallel()
		w, processes := startWatched(t)
		w.Kill()
		w.wantKilled(processes)
	})
	t.Run("no failure", func(t *testing.T) { // the others would notice a handler that continues
		t.Parallel()
		w, _ := startWatched(t)
		w.count(1)
		eventually(t, "the handler continues", w.continued)
	})
}
