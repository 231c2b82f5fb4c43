package sources

import (
	"cmp"
	"context"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/local/stack"
)

const (
	// restTime is how long sources must stay the same before a build, because one edit may write several files.
	restTime = 300 * time.Millisecond
	// maxRestWait is how long changed code or settings wait for other files to rest. Code waits for up to maxCopyWait while
	// files come or go, because a generator or an upload is then under way.
	maxRestWait = 2 * time.Second
	maxCopyWait = time.Minute
	// minLookInterval is the time between two looks without a notification. It grows by lookIntervalPerEntry for each
	// file of the project, so that looking takes about 0.5 % of a processor.
	minLookInterval      = time.Second
	lookIntervalPerEntry = 2 * time.Millisecond
	// entriesPerDirectory is how many files take as long to list as a directory.
	entriesPerDirectory = 5
	// notificationDelay collects the notifications of a file that is written very often.
	notificationDelay = 50 * time.Millisecond
	// maxNotifications limits the paths that a Watcher collects. With more, it looks at all files.
	maxNotifications = 1000
)

// Changes are the files that differ from those of the last build.
type Changes struct {
	// Sources need a build.
	Sources []string
	// Output is what programs have written, such as logs and databases.
	Output []string
	// Unfinished are sources that a program still has open for writing, such as downloads. They count when it closes them.
	Unfinished []string
	// Touched have the same size and modification time, but may have another content.
	Touched []string
}

// Watcher follows the folders of one function. One goroutine calls Wait and Look in turn; others may call only Hurry.
type Watcher struct {
	notifier  *Notifier
	interests map[interest]int64 // with the number of files in each directory
	entries   int64              // its part of notifier.entries

	last, built *Listing
	unfinished  []string // real paths
	tracked     trackedTables
	// resting is false while files keep changing. During that time, code has last changed at codeAt, and Hurry was
	// first called at hurriedAt.
	resting           bool
	codeAt, hurriedAt time.Time

	hurried  chan struct{}
	notified chan struct{}
	mu       sync.Mutex
	paths    map[string]bool // of the notifications that Wait has not yet seen
}

// NewWatcher returns a Watcher that has not yet looked.
func NewWatcher(n *Notifier) *Watcher {
	return &Watcher{notifier: n, hurried: make(chan struct{}, 1), notified: make(chan struct{}, 1), paths: map[string]bool{}}
}

// Hurry asks for a look soon.
func (w *Watcher) Hurry() { signal(w.hurried) }

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

func (w *Watcher) notify(path string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.paths) < maxNotifications {
		w.paths[path] = true
	}
	signal(w.notified)
}

func (w *Watcher) takeNotifications() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer clear(w.paths)
	return slices.Collect(maps.Keys(w.paths))
}

// Wait returns when a look may find a change, or with false when ctx is done.
func (w *Watcher) Wait(ctx context.Context) bool {
	interval := max(minLookInterval, time.Duration(w.notifier.entries.Load())*lookIntervalPerEntry)
	regular, notified := time.After(interval), w.notified
	var closing <-chan time.Time // there is no notification when a file is closed
	switch {
	case !w.resting:
		regular, notified = time.After(restTime), nil
	case len(w.unfinished) > 0:
		closing = time.Tick(minLookInterval)
	case len(w.last.selection.Folders) == 0:
		regular = nil
	}
	for {
		select {
		case <-ctx.Done():
			return false
		case <-regular:
			return true
		case <-w.hurried:
			w.hurriedAt = cmp.Or(w.hurriedAt, time.Now())
			if w.resting { // otherwise a look before restTime would find the files at rest
				return true
			}
		case <-closing:
			if slices.ContainsFunc(w.unfinished, func(path string) bool { return !stack.IsBeingWritten(path) }) {
				return true
			}
		case <-notified:
			time.Sleep(notificationDelay)
			if paths := w.takeNotifications(); len(paths) == maxNotifications || slices.ContainsFunc(paths, w.mayMatter) {
				return true
			}
		}
	}
}

// mayMatter reports whether a notification of a real path is a reason to look.
func (w *Watcher) mayMatter(real string) bool {
	path, _ := filepath.Rel(w.last.root, real) // both are absolute
	if isScratch(filepath.Base(path)) || slices.Contains(w.unfinished, real) {
		return false
	}
	info, err := os.Stat(real)
	if err != nil {
		return w.last.entries[path].mode.IsDir() || w.isSource(path)
	}
	return !w.last.belongsToWeir(info) && (info.IsDir() || w.isSource(path))
}

func (w *Watcher) isSource(path string) bool {
	return w.last.isSource(path) || w.tracked.has(w.last.root, path)
}

// Look lists the files, and compares them with those of the last build. If ready is false, they are still changing, and
// a build should wait for the next look. One for new settings waits only a moment.
func (w *Watcher) Look(s Selection, hasNewSettings bool) (now *Listing, changes Changes, ready bool) {
	w.takeNotifications() // the listing includes their changes
	now = List(s)
	previous := cmp.Or(w.last, now)
	w.last = now
	hasNewWatches := w.subscribe()

	changes = w.changesSince(cmp.Or(w.built, now))
	changes.Touched = now.touchedSince(cmp.Or(w.built, now))
	w.unfinished = nil
	for _, path := range changes.Unfinished {
		w.unfinished = append(w.unfinished, now.entries[path].real)
	}
	recent := w.changesSince(previous).Sources
	if slices.ContainsFunc(recent, func(path string) bool { return now.kindOf(path) == kindCode }) {
		w.codeAt = time.Now()
	}
	w.resting = len(recent) == 0 && !hasNewWatches // a file may have come between the listing and the watch
	codeWait := maxRestWait
	if slices.ContainsFunc(recent, func(path string) bool { return now.Has(path) != previous.Has(path) }) {
		codeWait = maxCopyWait
	}
	hurriedWait := codeWait
	if hasNewSettings {
		hurriedWait = maxRestWait
	}
	ready = len(recent) == 0 || hasWaited(w.codeAt, codeWait) || hasWaited(w.hurriedAt, hurriedWait)
	if ready {
		w.codeAt = time.Time{}
		w.hurriedAt = time.Time{}
	}
	return now, changes, ready
}

func hasWaited(since time.Time, wait time.Duration) bool {
	return !since.IsZero() && time.Since(since) >= wait
}

// MarkBuilt makes the last look the one with which later ones are compared.
func (w *Watcher) MarkBuilt() { w.built = w.last }

func (w *Watcher) changesSince(old *Listing) (c Changes) {
	for _, path := range w.last.changedSince(old) {
		listing := w.last
		if !listing.Has(path) {
			listing = old
		}
		kind := listing.kindOf(path)
		if kind == kindOutput && w.tracked.has(w.last.root, path) {
			kind = kindData
		}
		switch {
		case kind == kindStack:
		case kind == kindOutput:
			c.Output = append(c.Output, path)
		case kind == kindData && stack.IsBeingWritten(w.last.entries[path].real):
			c.Unfinished = append(c.Unfinished, path)
		default:
			c.Sources = append(c.Sources, path)
		}
	}
	return c
}

// subscribe asks for the notifications of the last listing, and reports whether some of them are new.
func (w *Watcher) subscribe() (added bool) {
	interests := w.last.interests()
	for i := range w.interests {
		if _, stays := interests[i]; !stays {
			w.notifier.unsubscribe(w, i) // first, because a renamed directory keeps its watch under the old name
		}
	}
	// If not all directories fit into the limit, the top ones matter most.
	byDepth := func(a, b interest) int { return cmp.Compare(len(a.dir), len(b.dir)) }
	for _, i := range slices.SortedFunc(maps.Keys(interests), byDepth) {
		_, known := w.interests[i]
		added = added || !known
		w.notifier.subscribe(w, i, interests[i])
	}
	w.interests = interests
	entries := int64(len(w.last.entries) + entriesPerDirectory*len(interests))
	w.notifier.entries.Add(entries - w.entries)
	w.entries = entries
	return added
}

// interests returns the directories of the listing, the targets of its links, and the way to each folder.
func (l *Listing) interests() map[interest]int64 {
	interests := map[interest]int64{}
	addFile := func(path string) { interests[interest{dir: filepath.Dir(path), name: filepath.Base(path)}] = 0 }
	for _, folder := range l.selection.Folders {
		for path := filepath.Clean(folder.Path); path != "." && filepath.IsLocal(path); path = filepath.Dir(path) {
			if dir, _, err := l.resolve(filepath.Join(l.root, filepath.Dir(path))); err == nil {
				addFile(filepath.Join(dir, filepath.Base(path)))
			}
		}
	}
	for _, target := range l.linkTargets {
		addFile(target)
	}
	for _, e := range l.entries {
		if e.mode.IsDir() {
			interests[interest{dir: e.real}] = e.size
		}
	}
	return interests
}
