package oomwatch

import (
	"context"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/weir-run/weir/internal/base/oomlimit"
	"github.com/weir-run/weir/internal/fwatchdog/guard"
)

// container runs one Watcher after the other with the same directory, and stands in for their guards and the kernel.
type container struct {
	t         *testing.T
	dir       string
	unlimited bool // it has no memory limit
	modest    bool // its requests need little memory
	spared    bool // the kernel would kill only the handler
	inPod     bool
	answers   bool // it responds with an error status after a kill, as nginx does for PHP
	stop      context.CancelFunc
	finish    func()

	mu       sync.Mutex
	evidence guard.OOMEvidence
	kills    uint64
	limits   []oomlimit.Restart // of this run
	sampled  chan struct{}
}

func (c *container) NextSample() <-chan struct{} { return c.sampled }

func (c *container) OOMEvidence(time.Time) guard.OOMEvidence {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.evidence
}

func (c *container) BeginOOMLimit(r oomlimit.Restart) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.evidence.Limited = true
	c.limits = append(c.limits, r)
}

func (c *container) newKills() (n uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n = c.kills
	c.kills = 0
	return n
}

func (c *container) start() {
	c.evidence = guard.OOMEvidence{}
	c.limits = nil
	c.sampled = make(chan struct{}, 1)
	var stopping context.Context
	stopping, c.stop = context.WithCancel(c.t.Context())
	w := &Watcher{Guard: c, NewKills: c.newKills, HasMemoryLimit: !c.unlimited, OnlyOOMIsSudden: c.inPod, Warnf: c.t.Logf,
		MayBeVictim: func() bool { return !c.spared }, Notes: NewNoteFiles("a", filepath.Join(c.dir, "missing"), c.dir)}
	c.finish = w.Start(stopping)
}

// sample changes the evidence, and lets the Watcher see it.
func (c *container) sample(change func(*guard.OOMEvidence)) {
	time.Sleep(100 * time.Millisecond)
	c.mu.Lock()
	change(&c.evidence)
	c.mu.Unlock()
	c.sampled <- struct{}{}
	synctest.Wait()
}

func (c *container) run(requests int) {
	c.sample(func(e *guard.OOMEvidence) {
		e.SeveralRun = requests > 1
		e.NearlyFull = !c.modest
	})
}

// sendError lets one of several requests end with an error status of the handler.
func (c *container) sendError() {
	c.sample(func(e *guard.OOMEvidence) { e.LastFailure, e.LastFailureOfSeveral = time.Now(), time.Now() })
}

// killWorker reports the kill before the requests fail, which is the harder order.
func (c *container) killWorker(requests int) {
	c.run(requests)
	c.sample(func(*guard.OOMEvidence) { c.kills++ })
	c.sample(func(e *guard.OOMEvidence) {
		e.SeveralRun = false
		if requests > 0 {
			e.LastFailure = time.Now()
		}
		if requests > 0 && !c.answers {
			e.LastInterruption = time.Now()
		}
		if requests > 1 {
			e.LastFailureOfSeveral = time.Now()
		}
	})
}

func (c *container) killHandler(requests int) {
	c.killWorker(requests)
	c.finish()
	time.Sleep(10 * time.Second)
	c.start()
}

// killAll ends the Watcher, but keeps its files as they were.
func (c *container) killAll(requests int) {
	c.run(requests)
	left := filepath.Join(c.t.TempDir(), "left")
	if err := os.CopyFS(left, os.DirFS(c.dir)); err != nil {
		c.t.Fatal(err)
	}
	c.finish()
	c.dir = left
	time.Sleep(10 * time.Second)
	c.start()
}

func inContainer(t *testing.T, unlimited bool, test func(*container)) {
	synctest.Test(t, func(t *testing.T) {
		c := &container{t: t, dir: t.TempDir(), unlimited: unlimited}
		c.start()
		test(c)
		c.stop()
		c.finish()
		if left, _ := os.ReadDir(c.dir); len(left) > 0 {
			t.Errorf("a stop has left %v", left)
		}
	})
}

func TestSecondKillOfSeveralRequestsBeginsTheLimit(t *testing.T) {
	kills := map[string]func(*container, int){"worker": (*container).killWorker, "handler": (*container).killHandler, "container": (*container).killAll}
	for first, killFirst := range kills {
		for second, killSecond := range kills {
			for _, load := range []struct {
				requests int
				pause    time.Duration
				limited  bool
			}{
				{requests: 5, pause: 3 * time.Second, limited: true},
				{requests: 5, pause: 9 * time.Minute, limited: true},
				{requests: 5, pause: 11 * time.Minute},
				{requests: 1, pause: 3 * time.Second},
				{requests: 0, pause: 3 * time.Second},
			} {
				inContainer(t, false, func(c *container) {
					if killFirst(c, load.requests); c.OOMEvidence(time.Now()).Limited {
						t.Errorf("one kill of the %s begins a limit", first)
					}
					time.Sleep(load.pause)
					if killSecond(c, load.requests); c.OOMEvidence(time.Now()).Limited != load.limited {
						t.Errorf("kills of the %s and the %s with %+v: limited is %v", first, second, load, !load.limited)
					}
				})
			}
		}
	}
}

func TestKillsThatDoNotCount(t *testing.T) {
	for name, c := range map[string]struct {
		unlimited bool
		kill      func(*container)
	}{
		"kill -9 without a memory limit": {unlimited: true, kill: func(c *container) { c.killAll(5) }},
		"a forced restart with plenty of memory": {kill: func(c *container) {
			c.modest = true
			c.killAll(5)
		}},
		"a forced restart where the kernel would spare fwatchdog": {kill: func(c *container) {
			c.spared = true
			c.killAll(5)
		}},
		"after the grace period": {kill: func(c *container) {
			c.run(5)
			c.stop()
			c.killAll(5)
		}},
		"after the load has gone": {kill: func(c *container) {
			c.run(5)
			c.run(0)
			time.Sleep(3 * noteInterval)
			c.killAll(0)
		}},
		"a crash of the handler": {kill: func(c *container) {
			c.run(5)
			c.finish()
			c.start()
		}},
		"a neighbor in the cgroup": {kill: func(c *container) {
			c.run(5)
			c.sample(func(*guard.OOMEvidence) { c.kills++ })
			time.Sleep(3 * noteInterval)
			c.sample(func(e *guard.OOMEvidence) { e.LastFailureOfSeveral = time.Now() })
		}},
	} {
		inContainer(t, c.unlimited, func(container *container) {
			for range 3 {
				c.kill(container)
			}
			if container.OOMEvidence(time.Now()).Limited {
				t.Errorf("%s begins a limit", name)
			}
		})
	}
}

func TestErrorStatusConfirmsAKillOnlyIfItIsUnusual(t *testing.T) {
	for name, test := range map[string]struct {
		answers         bool
		sinceUsualError time.Duration
		limited         bool
	}{
		"errors are usual":              {answers: true, sinceUsualError: time.Second},
		"errors are rare":               {answers: true, sinceUsualError: time.Minute, limited: true},
		"the kills have cut off others": {sinceUsualError: time.Second, limited: true},
	} {
		inContainer(t, false, func(c *container) {
			c.answers = test.answers
			for range 2 {
				time.Sleep(3 * noteInterval)
				c.sendError()
				time.Sleep(test.sinceUsualError)
				c.killWorker(5)
			}
			if c.OOMEvidence(time.Now()).Limited != test.limited {
				t.Errorf("%s: limited is %v", name, !test.limited)
			}
		})
	}
}

func TestErrorsAfterAKillDoNotHideTheNext(t *testing.T) {
	inContainer(t, false, func(c *container) {
		c.answers = true
		c.killWorker(5)
		c.sendError()
		time.Sleep(3 * noteInterval)
		if c.killWorker(5); !c.OOMEvidence(time.Now()).Limited {
			t.Error("there is no limit")
		}
	})
}

// The last sample may be taken long before the memory is full.
func TestSuddenEndOfAPodNeedsNoFullMemory(t *testing.T) {
	inContainer(t, false, func(c *container) {
		c.inPod, c.modest = true, true
		c.killAll(0)
		c.killAll(5)
		if c.killAll(5); !c.OOMEvidence(time.Now()).Limited {
			t.Error("there is no limit")
		}
	})
}

func TestVictimsOfOneShortageAreOneKill(t *testing.T) {
	inContainer(t, false, func(c *container) {
		c.killWorker(5)
		if c.killAll(5); c.OOMEvidence(time.Now()).Limited {
			t.Error("the limit applies")
		}
	})
}

func TestEachKillUnderTheLimitBeginsItAnew(t *testing.T) {
	inContainer(t, false, func(c *container) {
		c.killAll(5)
		c.killAll(5)
		time.Sleep(30 * time.Minute)
		if c.killWorker(1); len(c.limits) != 2 {
			t.Errorf("after the kill of a worker, the limit has begun %d times", len(c.limits))
		}
		time.Sleep(30 * time.Minute)
		c.killAll(1)
		if len(c.limits) != 1 || c.limits[0].RunningSince.Sub(c.limits[0].Killed) != 10*time.Second {
			t.Errorf("after the kill of the container, the limits are %v", c.limits)
		}
	})
}

func TestCrashUnderTheLimitDoesNotRenewIt(t *testing.T) {
	inContainer(t, false, func(c *container) {
		c.killAll(5)
		c.killAll(5)
		c.finish()
		if c.start(); len(c.limits) != 0 {
			t.Error("the limit has begun anew")
		}
		if c.killAll(5); len(c.limits) != 1 {
			t.Error("the earlier kills are forgotten")
		}
	})
}

func TestNoteOfARunningProgramIsLeftAlone(t *testing.T) {
	dir := t.TempDir()
	running := NewNoteFiles("a", dir)
	want := note{At: time.Unix(2e9, 0).UTC(), Several: true}
	running.write(want)
	twin := NewNoteFiles("a", dir)
	if found := twin.read(); found != (note{}) {
		t.Errorf("the twin reads %+v", found)
	}
	twin.write(note{})
	twin.remove()
	running.close()
	if found := twin.read(); found != want {
		t.Errorf("afterwards, the note is %+v", found)
	}
}

func TestNoteIsWrittenAgainAfterACleanUp(t *testing.T) {
	files := NewNoteFiles("a", t.TempDir())
	defer files.close()
	files.write(note{})
	os.Remove(files.paths[0])
	files.write(note{})
	if _, err := os.Stat(files.paths[0]); err != nil {
		t.Error(err)
	}
}

func TestNoteLeavesForeignFilesAlone(t *testing.T) {
	target := filepath.Join(t.TempDir(), "data")
	if err := os.WriteFile(target, []byte("data"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, put := range map[string]func(path string) error{
		"symbolic link": func(path string) error { return os.Symlink(target, path) },
		"hard link":     func(path string) error { return os.Link(target, path) },
		"pipe":          func(path string) error { return syscall.Mkfifo(path, 0o600) },
		"directory":     func(path string) error { return os.Mkdir(path, 0o700) },
	} {
		files := NewNoteFiles("a", t.TempDir())
		if err := put(files.paths[0]); err != nil {
			t.Fatal(err)
		}
		files.write(note{At: time.Now(), Several: true})
		if found := files.read(); found != (note{}) {
			t.Errorf("%s: the note is %+v", name, found)
		}
		files.remove()
		text, _ := os.ReadFile(target)
		if _, err := os.Lstat(files.paths[0]); err != nil || string(text) != "data" {
			t.Errorf("%s: %v, and the target has %q", name, err, text)
		}
	}
}

func FuzzNote(f *testing.F) {
	f.Add([]byte(`{"at":"2030-01-01T00:00:00Z","several":true,"limited":true,"kill":"2029-12-31T23:59:00Z"}`))
	f.Add([]byte(`{"at":"20`))
	f.Fuzz(func(t *testing.T, text []byte) {
		files := NewNoteFiles("a", t.TempDir())
		if err := os.WriteFile(files.paths[0], text, 0o600); err != nil {
			t.Fatal(err)
		}
		defer files.close()
		files.read()
		want := note{At: time.Unix(2e9, 0).UTC(), Limited: true}
		if files.write(want); files.read() != want {
			t.Errorf("after %q, the note is %+v", text, files.read())
		}
	})
}
