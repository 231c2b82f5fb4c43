//go:build linux && (amd64 || arm64)

package hibernate

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/host/diskfile"
	runner "github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/test/support/programtest"
)

const subjectSize = 4 << 20

// With SUBJECT set, the test's program prints the checksum of its memory for each byte of its input.
func TestMain(m *testing.M) {
	if os.Getenv("SUBJECT") == "" {
		os.Exit(m.Run())
	}
	if setting := os.Getenv("SPARSE"); setting != "" {
		runSparseSubject(setting)
		return
	}
	memory := make([]byte, subjectSize)
	rand.NewChaCha8([32]byte{}).Read(memory)
	if os.Getenv("LOOKALIKES") != "" {
		first := int(-uintptr(unsafe.Pointer(&memory[0])) % (64 << 10))
		for i := range 8 {
			binary.Encode(memory[first+i<<16:], binary.NativeEndian, [8]uint32{4: 1<<i - 1, 1<<i - 1, 1 << i, 1 << i})
		}
	}
	for in := bufio.NewReader(os.Stdin); ; fmt.Println(crc32.ChecksumIEEE(memory)) {
		if _, err := in.ReadByte(); err != nil {
			return
		}
	}
}

type subject struct {
	*runner.Child
	in  *os.File
	out *bufio.Reader
	sum string
}

// checksum returns "" if the subject has exited.
func (s *subject) checksum() string {
	io.WriteString(s.in, "?")
	line, _ := s.out.ReadString('\n')
	return line
}

type subjects []*subject

func startSubjects(t *testing.T, env ...string) (all subjects) {
	reaper := runner.NewReaper(true)
	t.Cleanup(reaper.Close)
	for range 2 {
		stdin, in, _ := os.Pipe()
		out, stdout, _ := os.Pipe()
		t.Cleanup(func() { in.Close(); out.Close() })
		child, err := reaper.Start(runner.Spec{Path: os.Args[0], Env: append(env, "SUBJECT=1"), Stdin: stdin, Stdout: stdout})
		if err := errors.Join(err, stdin.Close(), stdout.Close()); err != nil {
			t.Fatal(err)
		}
		s := &subject{Child: child, in: in, out: bufio.NewReader(out)}
		if s.sum = s.checksum(); s.sum == "" {
			t.Fatal("the subject has not started")
		}
		all = append(all, s)
	}
	return all
}

func (all subjects) pids() []int {
	return slices.DeleteFunc([]int{all[0].Pid(), all[1].Pid()}, func(pid int) bool { return proctable.ReadStatus(pid).Exited() })
}

func (all subjects) wantIntact(t *testing.T) {
	t.Helper()
	for _, s := range all {
		if sum := s.checksum(); sum != s.sum {
			t.Errorf("the checksum is %q, want %q", sum, s.sum)
		}
		for _, tid := range proctable.Threads(s.Pid()) {
			if status := proctable.ReadStatus(tid); status["TracerPid"] != "0" {
				t.Errorf("a thread is still traced: %v", status)
			}
		}
	}
}

// wantKilled also shows that nothing has run: a subject responds at once, or crashes with another signal.
func (all subjects) wantKilled(t *testing.T) {
	t.Helper()
	for _, s := range all {
		sum := s.checksum()
		if <-s.Done(); sum != "" || s.Status().Signal != unix.SIGKILL {
			t.Errorf("a subject has responded %q, and ended with %v; want only SIGKILL", sum, s.Status())
		}
	}
}

func diskDir(t *testing.T) string {
	for _, dir := range []string{t.TempDir(), "/var/tmp"} {
		if diskfile.CheckDir(dir) == nil {
			return dir
		}
	}
	t.Skip("no temporary directory is on a disk")
	return ""
}

// at calls do in place of the steps with a name, from the nth on.
func at(t *testing.T, name string, n int32, do func() error) {
	var count atomic.Int32
	before := testHookStep
	testHookStep = func(s string) error {
		if s == name && count.Add(1) >= n {
			return do()
		}
		return nil
	}
	t.Cleanup(func() {
		if testHookStep = before; count.Load() < n {
			t.Errorf("the step %s has come %d times, want at least %d", name, count.Load(), n)
		}
	})
}

func cycle(ctx context.Context, dir string, all subjects) error {
	im, err := Start(ctx, dir, all.pids)
	if err != nil {
		return err
	}
	return im.Wake()
}

func TestHibernateFreesAndRestores(t *testing.T) {
	all := startSubjects(t)
	im, err := Start(t.Context(), diskDir(t), all.pids)
	if err != nil {
		t.Fatal(err)
	}
	for _, pid := range all.pids() {
		var kB int
		if fmt.Sscan(proctable.ReadStatus(pid)["RssAnon"], &kB); kB<<10 > subjectSize/8 || im.Bytes < 2*subjectSize {
			t.Errorf("%d bytes were freed, and a process still has %d kB", im.Bytes, kB)
		}
	}
	if im.NeedsWake() {
		t.Error("NeedsWake without a reason")
	}
	if err := im.Wake(); err != nil {
		t.Fatal(err)
	}
	all.wantIntact(t)
}

type moment struct {
	step string
	n    int32
}

func (m moment) String() string { return fmt.Sprint(m.step, "-", m.n) }

// Where a step is repeated, the later moments are in the middle of a process, or in the second one.
var (
	harmless = []moment{{"open", 1}, {"hold", 1}, {"hold", 3}, {"inspect", 1}, {"inspect", 2}, {"copy", 1}, {"copy", 12}, {"write", 1}, {"write", 12}, {"call", 1}, {"call", 3}}
	fatal    = []moment{{"block", 1}, {"block", 2}, {"return", 1}, {"return", 2}, {"read", 1}, {"read", 12}, {"restore", 1}, {"restore", 12}, {"check", 2}}
)

//test:slow
func TestHibernateFailsAtEachStep(t *testing.T) {
	for _, m := range slices.Concat(harmless, fatal) {
		t.Run(m.String(), func(t *testing.T) {
			dir, all := diskDir(t), startSubjects(t)
			at(t, m.step, m.n, func() error { return unix.EIO })
			err := cycle(t.Context(), dir, all)
			if killed := slices.Contains(fatal, m); err == nil || errors.Is(err, ErrKilled) != killed {
				t.Fatalf("the error is %v; want one, with ErrKilled %v", err, killed)
			} else if killed {
				all.wantKilled(t)
				return
			}
			all.wantIntact(t)
			testHookStep = func(string) error { return nil }
			if err := cycle(t.Context(), dir, all); err != nil {
				t.Errorf("the next hibernation: %v", err)
			}
			all.wantIntact(t)
		})
	}
}

// The other process either has all of its memory, or is killed too.
//
//test:slow
func TestHibernateLosesAProcessAtEachStep(t *testing.T) {
	for _, m := range slices.Concat(harmless, fatal) {
		t.Run(m.String(), func(t *testing.T) {
			dir, all := diskDir(t), startSubjects(t)
			at(t, m.step, m.n, func() error {
				all[0].Kill()
				<-all[0].Done()
				return nil
			})
			if err := cycle(t.Context(), dir, all); errors.Is(err, ErrKilled) {
				all.wantKilled(t)
			} else {
				all[1:].wantIntact(t)
			}
		})
	}
}

func TestHibernateIsCanceled(t *testing.T) {
	for _, m := range []moment{{"open", 1}, {"hold", 2}, {"inspect", 2}, {"copy", 1}, {"write", 12}} {
		t.Run(m.String(), func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			dir, all := diskDir(t), startSubjects(t)
			at(t, m.step, m.n, func() error { cancel(); return nil })
			if err := cycle(ctx, dir, all); !errors.Is(err, context.Canceled) {
				t.Errorf("the error is %v, want Canceled", err)
			}
			all.wantIntact(t)
		})
	}
}

func TestHibernateChecksTheFile(t *testing.T) {
	for name, damage := range map[string]func(f *os.File, size int64){
		"one bit": func(f *os.File, size int64) {
			b := []byte{0}
			f.ReadAt(b, size-1)
			f.WriteAt([]byte{b[0] ^ 1}, size-1)
		},
		"a chunk in another's place": func(f *os.File, _ int64) {
			b := make([]byte, chunkSize)
			f.ReadAt(b, 0)
			f.WriteAt(b, chunkSize)
		},
		"cut": func(f *os.File, size int64) { f.Truncate(size / 2) },
	} {
		t.Run(name, func(t *testing.T) {
			all := startSubjects(t)
			im, err := Start(t.Context(), diskDir(t), all.pids)
			if err != nil {
				t.Fatal(err)
			}
			unix.FcntlInt(im.store.file.Fd(), unix.F_SETFL, 0) // without O_DIRECT, any byte can be written
			damage(im.store.file.File, im.Bytes)
			if err := im.Wake(); !errors.Is(err, ErrKilled) {
				t.Fatalf("Wake returned %v, want ErrKilled", err)
			}
			all.wantKilled(t)
		})
	}
}

func TestHibernateNoticesSIGTERM(t *testing.T) {
	all := startSubjects(t)
	im, err := Start(t.Context(), diskDir(t), all.pids)
	if err != nil {
		t.Fatal(err)
	}
	all[0].Signal(unix.SIGTERM)
	programtest.Eventually(t, "NeedsWake", im.NeedsWake)
	if err := im.Wake(); err != nil {
		t.Fatal(err)
	}
	if <-all[0].Done(); all[0].Status().Signal != unix.SIGTERM {
		t.Errorf("the subject has ended with %v, want SIGTERM", all[0].Status())
	}
	all[1:].wantIntact(t)
}

// Go starts such a child to find out whether the kernel has pidfds. Freeing its pages would free this program's.
func TestHibernateLeavesOwnMemoryAlone(t *testing.T) {
	all := startSubjects(t)
	var child int
	// A child of vfork shares this memory until it executes its program, which here waits for a lease on the file.
	program := filepath.Join(t.TempDir(), "program")
	os.WriteFile(program, []byte("#!/bin/sh\n"), 0o700)
	lease, _ := os.Open(program)
	defer lease.Close()
	if _, err := unix.FcntlInt(lease.Fd(), unix.F_SETLEASE, unix.F_WRLCK); err != nil {
		t.Skipf("no lease: %v", err)
	}
	// The goroutine in vfork keeps its processor, and would block a garbage collection.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(4))
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	defer unix.FcntlInt(lease.Fd(), unix.F_SETLEASE, unix.F_UNLCK) // the child has the descriptor too
	go syscall.ForkExec(program, nil, nil)
	programtest.Eventually(t, "the child exists", func() bool {
		for _, p := range proctable.DescendantsOf(os.Getpid()) {
			if p.Forked {
				child = p.PID
			}
		}
		return child != 0
	})
	im, err := Start(t.Context(), diskDir(t), func() []int { return append(all.pids(), child) })
	if err != nil {
		t.Fatal(err)
	}
	if tracer := proctable.ReadStatus(child)["TracerPid"]; tracer != "0" {
		t.Errorf("the child is traced by %s", tracer)
	}
	if err := im.Wake(); err != nil {
		t.Fatal(err)
	}
}

func TestHibernateWithDataThatLooksLikeRings(t *testing.T) {
	dir, all := diskDir(t), startSubjects(t, "LOOKALIKES=1")
	for range 5 {
		if err := cycle(t.Context(), dir, all); err != nil {
			t.Fatal(err)
		}
		all.wantIntact(t)
	}
}

func TestHibernateFailsWhileItAsksAboutRings(t *testing.T) {
	for m, killed := range map[moment]bool{{"call", 1}: false, {"call", 2}: false, {"block", 2}: true, {"return", 2}: true} {
		t.Run(m.String(), func(t *testing.T) {
			dir, all := diskDir(t), startSubjects(t, "LOOKALIKES=1")
			at(t, m.step, m.n, func() error { return unix.EIO })
			if err := cycle(t.Context(), dir, all); err == nil || errors.Is(err, ErrKilled) != killed {
				t.Fatalf("the error is %v; want one, with ErrKilled %v", err, killed)
			} else if killed {
				all.wantKilled(t)
			} else {
				all.wantIntact(t)
			}
		})
	}
}

func TestRingsAreToldFromOtherData(t *testing.T) {
	for words, want := range map[[8]uint32]bool{
		{0, 0, 0, 0, 0, 1, 1, 2}:         true,
		{9, 9, 7, 9, 255, 511, 256, 512}: true,
		{1<<32 - 1, 1, 5, 5, 7, 7, 8, 8}: true,
		{6: 1, 7: 1}:                     true,
		{}:                               false,
		{0, 0, 0, 0, 7, 3, 8, 4}:         false,
		{0, 0, 0, 0, 2, 2, 3, 3}:         false,
	} {
		if got := isIOUringHeader(&words); got != want {
			t.Errorf("isRing of %v is %v, want %v", words, got, want)
		}
	}
}
