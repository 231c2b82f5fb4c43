package sources

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// project is a directory whose function has the folder app.
type project struct {
	t   *testing.T
	dir string
	Selection
}

var app = Folder{Path: "./app", IsHandler: true}

// newProject takes files as write does.
func newProject(t *testing.T, files ...string) *project {
	p := &project{t: t, dir: t.TempDir()}
	p.Selection = Selection{Stack: p.path("stack.yaml"), Folders: []Folder{app}}
	p.write(files...)
	return p
}

func (p *project) path(name string) string { return filepath.Join(p.dir, name) }

func (p *project) must(err error) {
	p.t.Helper()
	if err != nil {
		p.t.Fatal(err)
	}
}

// write writes files: path, text, path, text …
func (p *project) write(files ...string) {
	p.t.Helper()
	for file := range slices.Chunk(files, 2) {
		p.must(os.MkdirAll(filepath.Dir(p.path(file[0])), 0o700))
		p.must(os.WriteFile(p.path(file[0]), []byte(file[1]), 0o600))
	}
}

// build copies app to a new directory.
func (p *project) build() (dir string, c *Copier) {
	p.t.Helper()
	dir = p.t.TempDir()
	c = &Copier{Listing: List(p.Selection)}
	p.must(c.Copy(p.t.Context(), app, dir))
	return dir, c
}

// watch returns a Watcher that has built the project, and that only notifications wake.
func (p *project) watch() *Watcher {
	n := NewNotifier(func(message string) { p.t.Error(message) })
	p.t.Cleanup(n.Close)
	n.entries.Store(int64(time.Hour / lookIntervalPerEntry))
	w := NewWatcher(n)
	w.Look(p.Selection, false)
	w.MarkBuilt()
	w.Look(p.Selection, false)
	return w
}

// awaitSources follows the project as a function does, and returns the changes of its next build.
func (p *project) awaitSources(w *Watcher) Changes {
	p.t.Helper()
	found := make(chan Changes, 1)
	go func() {
		for w.Wait(p.t.Context()) {
			if _, changes, ready := w.Look(p.Selection, false); ready && len(changes.Sources) > 0 {
				w.MarkBuilt()
				found <- changes
				return
			}
		}
	}()
	programtest.Eventually(p.t, "a source has changed", func() bool { return len(found) > 0 })
	return <-found
}

func filesIn(dir string) (names []string) {
	_ = filepath.WalkDir(dir, func(path string, e os.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			names = append(names, strings.TrimPrefix(path, dir+"/"))
		}
		return err
	})
	return names
}

func TestWhatIsASource(t *testing.T) {
	p := newProject(t, ".gitignore", "dist/\n.env\nconfig.json\n/app/out\n!prices.db\n", "app/sub/.gitignore", "*.csv\n",
		"app/answers.txt.journal", "", "app/out/server", "")
	p.must(os.Chmod(p.path("app/out/server"), 0o700))
	for path, want := range map[string]bool{
		"handler.py": true, "page.html": true, "model.bin": true, "cities.csv": true, "package.json": true, "log/log.go": true,
		"dist/main.js": true, ".env": true, "config.json": true, "out/server": true, "prices.db": true,
		"nohup.out": false, "app.log.1": false, "logs/today": false, "results.jsonl": false, "answers.txt": false,
		"shop.sqlite3": false, "shop.db-wal": false, "out/report.csv": false, "dist/index.html": true, "templates/logs/list.jinja": true, "sub/table.csv": false,
	} {
		if got := List(p.Selection).isSource("app/" + path); got != want {
			t.Errorf("%s is a source: %t, want %t", path, got, want)
		}
	}
}

func TestGeneratedFolderHasSources(t *testing.T) {
	for _, ignore := range [][]string{{".gitignore", "app/"}, {".gitignore", "app/*\n!app/.gitkeep"}, {"app/.gitignore", "*"}} {
		l := List(newProject(t, append(ignore, "app/logo.png", "")...).Selection)
		if !l.isSource("app/logo.png") || l.isSource("app/build.log") {
			t.Errorf("%q: want the picture to be a source, and the log not", ignore)
		}
	}
}

func TestBuildGetsOnlyFilesOfTheProject(t *testing.T) {
	outside := newProject(t, "secret", "")
	p := newProject(t, ".gitignore", "*.bin\n", "lib/util.py", "", "app/handler.py", "", "app/model.bin", "", "app/shop.db", "",
		"app/.handler.py.swp", "", "app/#handler.py#", "", "app/C#/a", "", "app/.git/HEAD", "", "app/node_modules/a/index.js", "", "app/env/pyvenv.cfg", "",
		"app/build/image", "", "app/weir.txt", "", "app/data/call", "")
	p.Own = []string{p.path("app/weir.txt"), p.path("app/data"), p.path("missing")}
	for name, target := range map[string]string{
		"absolute.py": p.path("lib/util.py"), "relative": "../lib", "dangling": "ada@laptop.4242", "self": "self", "up": "..",
		"outside": outside.dir, "secret": "../../" + filepath.Base(outside.dir) + "/secret",
	} {
		p.must(os.Symlink(target, p.path("app/"+name)))
	}
	p.must(syscall.Mkfifo(p.path("app/pipe"), 0o600))
	t.Chdir(p.path("app")) // the path of a socket must be short
	socket, err := net.Listen("unix", "socket")
	p.must(err)
	defer socket.Close()

	dir, c := p.build()
	if got, want := filesIn(dir), []string{"C#/a", "absolute.py", "handler.py", "model.bin", "relative/util.py", "shop.db"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if notes := strings.Join(c.Listing.Skipped, "\n"); !strings.Contains(notes, `"app/secret" is left out: it links to a place outside`) || strings.Contains(notes, "dangling") {
		t.Errorf("the notes are:\n%s", notes)
	}
}

func TestNoBuildCanChangeTheFilesOfAnother(t *testing.T) {
	large := strings.Repeat("x", 2<<20)
	p := newProject(t, "app/table.csv", large, "app/static/page.html", large)
	first, _ := p.build()
	second, _ := p.build()
	for _, name := range filesIn(second) {
		p.must(os.WriteFile(filepath.Join(second, name), []byte("by the handler"), 0o600))
		for _, dir := range []string{first, p.path("app")} {
			if got, _ := os.ReadFile(filepath.Join(dir, name)); string(got) != large {
				t.Errorf("%s in %s has %d bytes", name, dir, len(got))
			}
		}
	}
}

func TestFileWithTheSameSizeAndTimeCountsAsTouched(t *testing.T) {
	p := newProject(t, "app/handler.py", "old", "app/other.py", "")
	w := p.watch()
	programtest.Eventually(t, "the change shows", func() bool { // change times are coarse
		p.write("app/handler.py", "new")
		p.must(os.Chtimes(p.path("app/handler.py"), time.Time{}, time.Unix(0, w.built.entries["app/handler.py"].modTime)))
		_, changes, _ := w.Look(p.Selection, false)
		return slices.Equal(changes.Touched, []string{"app/handler.py"})
	})
}

func TestTableThatGitTracksIsASource(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("git is not installed")
	}
	p := newProject(t, "app/prompts.jsonl", "", "app/shop.db", "")
	p.must(exec.Command("git", "-C", p.dir, "init").Run())
	p.must(exec.Command("git", "-C", p.dir, "add", ".").Run())
	w := p.watch()
	p.write("app/results.jsonl", "{}", "app/shop.db", "new", "app/prompts.jsonl", "{}")
	if got := p.awaitSources(w).Sources; !slices.Equal(got, []string{"app/prompts.jsonl"}) {
		t.Errorf("got %q", got)
	}
}

//test:slow
func TestNotificationsShowEveryKindOfEdit(t *testing.T) {
	p := newProject(t, "app/handler.py", "", "lib/util.py", "")
	p.must(os.Symlink("../lib/util.py", p.path("app/util.py")))
	w := p.watch()
	for _, step := range []struct {
		edit func()
		want string
	}{
		{func() { p.write("app/handler.py", "1", "app/nohup.out", "1") }, "app/handler.py"},
		{func() { p.write("lib/util.py", "1") }, "app/util.py"},
		{func() { p.write("app/a/b/page.html", "") }, "app/a/b/page.html"},
		{func() { p.must(os.Rename(p.path("app/a"), p.path("app/c"))) }, "app/a/b/page.html app/c/b/page.html"},
		{func() { p.write("app/c/b/page.html", "1") }, "app/c/b/page.html"},
		{func() { p.must(os.Rename(p.path("app"), p.path("old"))) }, "app/c/b/page.html app/handler.py app/util.py"},
		{func() { p.write("app/handler.py", "") }, "app/handler.py"},
		{func() { p.write("app/handler.py", "2") }, "app/handler.py"},
	} {
		step.edit()
		if got := strings.Join(p.awaitSources(w).Sources, " "); got != step.want {
			t.Fatalf("got %q, want %q", got, step.want)
		}
	}
}

func TestChangeShowsWithoutNotifications(t *testing.T) {
	p := newProject(t, "app/handler.py", "")
	n := NewNotifier(func(string) {})
	n.Close()
	w := NewWatcher(n)
	w.Look(p.Selection, false)
	w.MarkBuilt()
	w.Look(p.Selection, false)
	p.write("app/handler.py", "1")
	if got := p.awaitSources(w).Sources; !slices.Equal(got, []string{"app/handler.py"}) {
		t.Errorf("got %q", got)
	}
}

func TestDownloadCountsWhenItIsClosed(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("only Linux tells which files are open")
	}
	p := newProject(t, "app/handler.py", "")
	w := p.watch()
	download, err := os.Create(p.path("app/model.bin"))
	p.must(err)
	p.write("app/handler.py", "1")
	if got := p.awaitSources(w); !slices.Equal(got.Sources, []string{"app/handler.py"}) {
		t.Errorf("during the download: %+v", got)
	}
	_, err = download.WriteString("the rest")
	p.must(err)
	if _, got, _ := w.Look(p.Selection, false); len(got.Sources) > 0 {
		t.Errorf("after another part: %+v", got)
	}
	p.must(download.Close())
	if got := p.awaitSources(w); !slices.Equal(got.Sources, []string{"app/model.bin"}) {
		t.Errorf("after the download: %+v", got)
	}
}

func TestCodeDoesNotWaitForFilesThatNeverRest(t *testing.T) {
	p := newProject(t, "app/handler.py", "")
	w := p.watch()
	look := func(files ...string) (ready bool) {
		p.write(files...)
		_, _, ready = w.Look(p.Selection, false)
		return ready
	}
	if look("app/handler.py", "1") || look("app/1.jpg", "") {
		t.Error("a build begins while files arrive")
	}
	w.codeAt = w.codeAt.Add(-maxRestWait)
	if look("app/2.jpg", "") {
		t.Error("a build begins in the middle of an upload")
	}
	if !look("app/2.jpg", "more") {
		t.Error("the code still waits for a file that keeps changing")
	}
}
