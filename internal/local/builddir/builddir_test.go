package builddir

import (
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// files has texts by path. A path that ends with "/" is an empty directory, and the text deleted removes a file.
type files map[string]string

const deleted = "(deleted)"

// function is a Set with its log.
type function struct {
	*Set
	t      *testing.T
	logged []string
}

func newFunction(t *testing.T) *function {
	f := &function{Set: &Set{dir: t.TempDir()}, t: t}
	f.restart()
	return f
}

// restart forgets all that is not on the disk.
func (f *function) restart() {
	f.Set = Open(f.dir, func(message string) { f.logged = append(f.logged, message) })
}

func (f *function) must(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *function) write(dir string, content files) {
	f.t.Helper()
	for name, text := range content {
		path := filepath.Join(dir, name)
		switch {
		case text == deleted:
			f.must(os.Remove(path))
		case strings.HasSuffix(name, "/"):
			f.must(os.MkdirAll(path, 0o700))
		default:
			f.must(os.MkdirAll(filepath.Dir(path), 0o700))
			f.must(os.WriteFile(path, []byte(text), 0o600))
		}
	}
}

// build returns a finished build. Its files are older than any that a test writes, however coarse the clock is.
func (f *function) build(sources files) *Build {
	f.t.Helper()
	b, err := f.Add()
	f.must(err)
	f.write(b.Dir, sources)
	for name := range sources {
		f.must(os.Chtimes(b.path(name), time.Time{}, time.Now().Add(-time.Hour)))
	}
	f.must(b.Finish())
	return b
}

// run stands for a process that writes files.
func (f *function) run(b *Build, served bool, written files) {
	f.t.Helper()
	b.Enter()
	f.write(b.Dir, written)
	b.Leave(served)
}

func (f *function) check(dir string, want files) {
	f.t.Helper()
	got := files{}
	_ = fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || name == "." || name == MarkerFile {
			return nil
		}
		if !e.IsDir() {
			text, _ := os.ReadFile(filepath.Join(dir, name))
			got[name] = string(text)
		} else if entries, _ := os.ReadDir(filepath.Join(dir, name)); len(entries) == 0 {
			got[name+"/"] = ""
		}
		return nil
	})
	if !maps.Equal(got, want) {
		f.t.Errorf("%s has %q, want %q; the log is %q", filepath.Base(dir), got, want, f.logged)
	}
}

func (f *function) checkLogged(path string) {
	f.t.Helper()
	if !strings.Contains(strings.Join(f.logged, "\n"), path) {
		f.t.Errorf("the log lacks %s: %q", path, f.logged)
	}
}

func TestWhatMovesToTheNextBuild(t *testing.T) {
	for name, c := range map[string]struct{ first, written, second, want, stays files }{
		"new files": {
			first: files{"lib/a.py": "1", "old.py": ""}, second: files{"b.py": "2"},
			written: files{"data.db": "notes", "lib/a b\n\xff": "x", "uploads/a/b": "y", "empty/": ""},
			want:    files{"b.py": "2", "data.db": "notes", "lib/a b\n\xff": "x", "uploads/a/b": "y", "empty/": ""},
		},
		"only an empty directory": {written: files{"scratch/": ""}},
		"caches": {
			first:   files{"lib/a.py": "", "node_modules/a": ""},
			written: files{"lib/__pycache__/a.pyc": "", "node_modules/.cache/a": "", ".cache/index": ""},
		},
		"a directory that the project now has too": {
			written: files{"uploads/a": "x", "uploads/__pycache__/a": ""}, second: files{"uploads/.keep": ""},
			want: files{"uploads/a": "x", "uploads/.keep": ""},
		},
		"a changed source": {
			first: files{"notes": "seed"}, written: files{"notes": "mine"}, second: files{"notes": "seed"}, want: files{"notes": "mine"},
		},
		"a changed source that the user edits": {
			first: files{"notes": "seed"}, written: files{"notes": "mine"}, second: files{"notes": "edit"},
			want: files{"notes": "edit"}, stays: files{"notes": "mine"},
		},
		"a changed source that the user deletes": {
			first: files{"draft": "seed"}, written: files{"draft": "mine"}, stays: files{"draft": "mine"},
		},
		"a page into which the handler has filled a setting": {
			first: files{"index.html": "API"}, written: files{"index.html": "old.example"}, second: files{"index.html": "API"},
			want: files{"index.html": "API"}, stays: files{"index.html": "old.example"},
		},
		"a file that the user adds": {
			written: files{"notes": "mine", "other": "x"}, second: files{"notes": "edit"},
			want: files{"notes": "edit", "other": "x"}, stays: files{"notes": "mine"},
		},
		"a directory that has become a file": {
			first: files{"a/": ""}, written: files{"a/notes": "mine"}, second: files{"a": "x"}, want: files{"a": "x"}, stays: files{"a/notes": "mine"},
		},
		"a journal": {
			first: files{"db": "seed"}, written: files{"db-wal": "mine", "db-shm": "x"}, second: files{"db": "seed", "db-shm": "y"},
			want: files{"db": "seed", "db-wal": "mine", "db-shm": "x"},
		},
		"the journal of a database that the user replaces": {
			first: files{"db": "seed"}, written: files{"db-wal": "mine"}, second: files{"db": "edit"},
			want: files{"db": "edit"}, stays: files{"db": "seed", "db-wal": "mine"},
		},
		"a database whose old journal is in the project": {
			first: files{"db": "seed", "db-wal": "old"}, written: files{"db": "mine", "db-wal": deleted}, second: files{"db": "seed", "db-wal": "old"},
			want: files{"db": "mine"},
		},
		"a database that is only read": {
			first: files{"db": "seed"}, written: files{"db-wal": "", "db-shm": "x"}, second: files{"db": "edit"}, want: files{"db": "edit"},
		},
	} {
		for _, between := range []string{"save", "stop", "kill"} {
			t.Run(name+"/"+between, func(t *testing.T) {
				f := newFunction(t)
				first := f.build(c.first)
				f.run(first, true, c.written)
				if between == "stop" {
					f.Close()
				}
				if between != "save" {
					f.restart()
				}
				second := f.build(c.second)
				f.run(second, true, nil)
				first.Retire()
				f.RetireEarlier()
				f.check(second.Dir, c.want)
				f.check(first.Dir, c.stays)
				if c.stays != nil {
					f.checkLogged(first.Dir)
				} else if !isMissing(first.Dir) || len(f.logged) > 0 {
					t.Errorf("the old build is left, or there are messages: %q", f.logged)
				}
			})
		}
	}
}

func TestFailedVersionReturnsTheFilesButNotItsChangesOfSources(t *testing.T) {
	f := newFunction(t)
	sources := files{"table": "seed", "notes": "seed"}
	first, second := f.build(sources), f.build(sources)
	f.run(first, true, files{"notes": "mine", "db": "1"})
	f.run(second, false, files{"table": "cut", "db-wal": "2"})
	f.run(first, true, nil)
	f.check(first.Dir, files{"table": "seed", "notes": "mine", "db": "1", "db-wal": "2"})
}

func TestFilesMoveOnlyAfterTheLastReplicaAndReplaceNoneInUse(t *testing.T) {
	f := newFunction(t)
	first, second := f.build(files{"table": "seed"}), f.build(files{"table": "seed"})
	first.Enter()
	first.Enter()
	second.Enter()
	f.write(first.Dir, files{"late": "1", "both": "1", "table": "1"})
	f.write(second.Dir, files{"both": "2"})
	first.Leave(true)
	f.check(second.Dir, files{"both": "2", "table": "seed"})
	first.Leave(true)
	f.check(second.Dir, files{"late": "1", "both": "2", "table": "seed"})

	first.Retire()
	f.restart()
	f.RetireEarlier()
	f.check(first.Dir, files{"both": "1", "table": "1"})
}

func TestNoFileMovesIntoARetiredBuild(t *testing.T) {
	f := newFunction(t)
	first, second := f.build(nil), f.build(nil)
	first.Retire()
	f.run(second, true, files{"db": "mine"})
	f.run(first, false, nil)
	f.check(second.Dir, files{"db": "mine"})
}

func TestEditInTheMiddleOfALargeSourceWins(t *testing.T) {
	for _, size := range []int{maxHashedSize / 4, maxHashedSize} {
		f, half := newFunction(t), strings.Repeat("x", size/2)
		first, second := f.build(files{"db": half + "10" + half}), f.build(files{"db": half + "20" + half})
		f.run(first, true, files{"db": "mine"})
		f.run(second, true, nil)
		if got, _ := os.ReadFile(second.path("db")); string(got) != half+"20"+half {
			t.Errorf("with %d bytes, the build has %.20q", size, got)
		}
		f.checkLogged(first.path("db"))
	}
}

func TestSocketInANewDirectoryDoesNotMove(t *testing.T) {
	f := newFunction(t)
	first, second := f.build(nil), f.build(nil)
	f.run(first, true, files{"run/notes": "mine"})
	t.Chdir(first.Dir) // the path of a socket must be short
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: "run/control"})
	f.must(err)
	l.SetUnlinkOnClose(false)
	f.must(l.Close())
	f.run(second, true, nil)
	f.check(second.Dir, files{"run/notes": "mine"})
}

func TestLinksMoveAsLinks(t *testing.T) {
	f, outside := newFunction(t), t.TempDir()
	first, second := f.build(nil), f.build(nil)
	f.write(outside, files{"a": "outside"})
	f.run(first, true, files{"dir/a": "inside"})
	for link, target := range map[string]string{"out": outside, "relative": "dir", "dir/absolute": first.path("dir/a")} {
		f.must(os.Symlink(target, first.path(link)))
	}
	f.run(second, true, nil)
	first.Retire()
	for path, want := range map[string]string{"out/a": "outside", "relative/a": "inside", "dir/absolute": "inside"} {
		if got, err := os.ReadFile(second.path(path)); string(got) != want {
			t.Errorf("%s has %q, %v", path, got, err)
		}
	}
	f.check(outside, files{"a": "outside"})
}

// The files are those of version 1, as a kill leaves them between a database and its journal.
func TestInterruptedMoveIsCompleted(t *testing.T) {
	f := newFunction(t)
	const record = "weir build record 1\n\".\" 2147483648 4096 0 \"\"\n\"a.py\" 0 1 1000000000 \"1-00\"\n"
	f.write(f.dir, files{
		"move":           "weir move 1\x00build-1\x00build-2\x00db\x00db-wal",
		"build-1.record": record, "build-1/db-wal": "journal",
		"build-2.record": record, "build-2/db": "notes", "build-2/a.py": "1",
	})
	f.must(os.Chtimes(filepath.Join(f.dir, "build-2/a.py"), time.Time{}, time.Unix(1, 0)))
	f.restart()
	next := f.build(nil)
	f.run(next, true, nil)
	f.check(next.Dir, files{"db": "notes", "db-wal": "journal"})
}

func TestOnlyUnfinishedBuildsWithoutARecordAreDeleted(t *testing.T) {
	f := newFunction(t)
	f.write(f.dir, files{"build-1/a.py": "", "build-2/db": "x", "build-2/" + MarkerFile: "", "build-3/db": "x", "build-3.record": "weir build record 2\n"})
	f.restart()
	f.RetireEarlier()
	f.check(filepath.Join(f.dir, "build-1"), nil)
	for _, n := range []int{2, 3} {
		dir := filepath.Join(f.dir, fmt.Sprint("build-", n))
		f.check(dir, files{"db": "x"})
		f.checkLogged(dir)
	}
}
