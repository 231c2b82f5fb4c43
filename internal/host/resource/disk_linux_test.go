package resource

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// The samples must equal the results of statfs. Other processes write to the same
// file system, so the comparison is repeated until nothing changes during it.
func TestDiskEqualsStatfs(t *testing.T) {
	dir := t.TempDir()
	bytes, inodes := newDisk(dir)
	var before, after unix.Statfs_t
	for range 100 {
		if err := unix.Statfs(dir, &before); err != nil {
			t.Fatal(err)
		}
		b, err := bytes.Read(nil)
		if err != nil || len(b) != 1 {
			t.Fatalf("bytes: %v, %v", b, err)
		}
		i, err := inodes.Read(nil)
		if before.Files == 0 {
			if !errors.Is(err, ErrNoData) || len(i) > 0 {
				t.Fatalf("inodes: %v, %v", i, err)
			}
			i = []Sample{{0, 0}}
		} else if err != nil || len(i) != 1 {
			t.Fatalf("inodes: %v, %v", i, err)
		}
		if err := unix.Statfs(dir, &after); err != nil {
			t.Fatal(err)
		}
		if before != after {
			continue
		}
		size := uint64(before.Bsize)
		if want := (Sample{(before.Blocks - before.Bavail) * size, before.Blocks * size}); b[0] != want {
			t.Errorf("bytes: %v, want %v", b[0], want)
		}
		if want := (Sample{before.Files - before.Ffree, before.Files}); before.Files > 0 && i[0] != want {
			t.Errorf("inodes: %v, want %v", i[0], want)
		}
		return
	}
	t.Skip("the file system changed all the time")
}

func TestDiskAfterWrites(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can mount a file system")
	}
	dir := t.TempDir()
	if err := unix.Mount("none", dir, "tmpfs", 0, "size=8m,nr_inodes=100"); err != nil {
		t.Skipf("mount: %v", err)
	}
	defer unix.Unmount(dir, unix.MNT_DETACH)
	bytes, inodes := newDisk(dir)
	read := func(s Source) Sample {
		t.Helper()
		got, err := s.Read(nil)
		if err != nil || len(got) != 1 {
			t.Fatalf("%v, %v", got, err)
		}
		return got[0]
	}
	if got := read(bytes); got != (Sample{0, 8 << 20}) {
		t.Errorf("empty: %v", got)
	}
	empty := read(inodes)
	if empty.Limit != 100 {
		t.Errorf("empty: %v inodes", empty)
	}
	if err := os.WriteFile(filepath.Join(dir, "a"), make([]byte, 5<<20), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := read(bytes); got != (Sample{5 << 20, 8 << 20}) {
		t.Errorf("after 5 MiB: %v", got)
	}
	if got := read(inodes); got != (Sample{empty.Used + 1, 100}) {
		t.Errorf("after a new file: %v inodes", got)
	}
	// The remount fails while a new process of another test still has the file open.
	programtest.WaitFor(t, "it is read-only", func() error { return unix.Mount("", dir, "", unix.MS_REMOUNT|unix.MS_RDONLY, "") })
	for _, s := range []Source{bytes, inodes} {
		if got, err := s.Read(nil); !errors.Is(err, ErrNoData) || len(got) > 0 {
			t.Errorf("read-only: %v, %v", got, err)
		}
	}
}

func TestDiskWithoutSpace(t *testing.T) {
	bytes, inodes := newDisk(filepath.Join(t.TempDir(), "nowhere"))
	for _, s := range []Source{bytes, inodes} {
		if got, err := s.Read(nil); !errors.Is(err, os.ErrNotExist) || len(got) > 0 {
			t.Errorf("%v, %v", got, err)
		}
	}
	// A file system without bytes or inodes.
	bytes, inodes = newDisk("/proc")
	for _, s := range []Source{bytes, inodes} {
		if got, err := s.Read(nil); !errors.Is(err, ErrNoData) || len(got) > 0 {
			t.Errorf("/proc: %v, %v", got, err)
		}
	}
}

func TestOnlyKnownFileSystemsAreLocal(t *testing.T) {
	var shm unix.Statfs_t
	if unix.Statfs("/dev/shm", &shm) != nil || shm.Type != unix.TMPFS_MAGIC {
		t.Skip("/dev/shm is no tmpfs")
	}
	link := filepath.Join(t.TempDir(), "disk")
	s, _ := DiskSources(link)
	if IsLocalDisk(s) || IsLocalDisk(DirectorySource("/dev/shm", 1)) {
		t.Error("local before the first read")
	}
	for _, target := range []string{"/dev/shm", "/proc", "/dev/shm", "nowhere"} {
		_ = os.Remove(link)
		if err := os.Symlink(target, link); err != nil {
			t.Fatal(err)
		}
		_, _ = s.Read(nil)
		if got := IsLocalDisk(s); got != (target == "/dev/shm") {
			t.Errorf("%s: local is %t", target, got)
		}
	}
}

func TestDiskOutlastsItsDirectory(t *testing.T) {
	cleaned := filepath.Join(t.TempDir(), "weir")
	dir := filepath.Join(cleaned, "replica")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	var stat unix.Statfs_t
	if unix.Statfs(dir, &stat) != nil || stat.Fsid == (unix.Fsid{}) {
		t.Skip("the file system of TMPDIR has no ID")
	}
	s, _ := newDisk(dir)
	for range 3 {
		if got, err := s.Read(nil); err != nil || len(got) != 1 {
			t.Fatalf("%v, %v", got, err)
		}
		if err := os.RemoveAll(cleaned); err != nil {
			t.Fatal(err)
		}
	}
}
