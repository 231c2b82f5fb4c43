package sources

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"

	"github.com/fsnotify/fsnotify"
)

// The user's other programs need notifications too. Linux takes a watch for each directory, out of a budget for the
// user. macOS takes a file descriptor for each file, which weir needs for its connections.
const (
	maxWatchedDirectories = 30_000
	maxWatchedFilesOnMac  = 4_000
)

var errTooManyWatches = errors.New("the folders are too large")

// interest is a file in a directory, or with an empty name all its files.
type interest struct{ dir, name string }

// Notifier passes the notifications of the operating system on to Watchers. They share it, because Linux allows a
// user only 128 receivers. Notifications only make a Watcher look sooner, so it also works without them, as on NFS.
type Notifier struct {
	opened    sync.Once
	system    *fsnotify.Watcher
	openError error

	warned sync.Once
	warn   func(message string)

	// entries counts the files and directories of all Watchers.
	entries atomic.Int64

	mu       sync.Mutex
	watchers map[interest]map[*Watcher]bool
	dirs     map[string]*watchedDir
	spent    int64 // the sum of the costs of dirs
}

type watchedDir struct {
	interests int
	cost      int64 // 0 if the system does not watch it
}

// NewNotifier returns a Notifier that calls warn for the first directory that it cannot watch.
func NewNotifier(warn func(message string)) *Notifier {
	return &Notifier{warn: warn, watchers: map[interest]map[*Watcher]bool{}, dirs: map[string]*watchedDir{}}
}

// Close ends all notifications.
func (n *Notifier) Close() {
	n.opened.Do(func() { n.openError = fsnotify.ErrClosed })
	if n.system != nil {
		_ = n.system.Close() // nothing is written to it
	}
}

// open asks the system for notifications, once a function needs them.
func (n *Notifier) open() error {
	n.opened.Do(func() {
		n.system, n.openError = fsnotify.NewWatcher()
		if n.openError == nil {
			go n.receive()
		}
	})
	return n.openError
}

func (n *Notifier) receive() {
	for {
		select {
		case <-n.system.Errors: // notifications were lost, and the next regular look makes up for them
		case event, isOpen := <-n.system.Events:
			if !isOpen {
				return
			}
			n.deliver(event.Name)
		}
	}
}

func (n *Notifier) deliver(path string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	dir := filepath.Dir(path)
	for _, i := range []interest{{dir: dir}, {dir: dir, name: filepath.Base(path)}} {
		for w := range n.watchers[i] {
			w.notify(path)
		}
	}
}

// unsubscribe ends an interest of w.
func (n *Notifier) unsubscribe(w *Watcher, i interest) {
	n.mu.Lock()
	delete(n.watchers[i], w)
	if len(n.watchers[i]) == 0 {
		delete(n.watchers, i)
	}
	dir := n.dirs[i.dir]
	dir.interests--
	isLast := dir.interests == 0
	if isLast {
		n.spent -= dir.cost
		delete(n.dirs, i.dir)
	}
	n.mu.Unlock()
	if isLast && n.open() == nil {
		_ = n.system.Remove(i.dir) // a deleted directory has lost its watch already
	}
}

// subscribe gives w the notifications of an interest, whose directory has a number of files. Call it again for a
// directory that may have been replaced.
func (n *Notifier) subscribe(w *Watcher, i interest, files int64) {
	err := errTooManyWatches
	if n.reserve(w, i, files) {
		err = n.open()
	}
	if err == nil {
		err = n.system.Add(i.dir)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fsnotify.ErrClosed) {
		n.warned.Do(func() {
			n.warn(fmt.Sprintf("some files are not watched (%v), so weir notices their changes later; to apply one at once, send SIGHUP", err))
		})
	}
}

// reserve records an interest, and reports whether its directory fits into the limit.
func (n *Notifier) reserve(w *Watcher, i interest, files int64) (fits bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.dirs[i.dir] == nil {
		n.dirs[i.dir] = new(watchedDir)
	}
	dir := n.dirs[i.dir]
	if n.watchers[i] == nil {
		n.watchers[i] = map[*Watcher]bool{}
	}
	if !n.watchers[i][w] {
		n.watchers[i][w] = true
		dir.interests++
	}
	cost, limit := int64(1), int64(maxWatchedDirectories)
	if runtime.GOOS != "linux" {
		cost, limit = 1+files, maxWatchedFilesOnMac
	}
	if dir.cost == 0 && n.spent+cost <= limit {
		dir.cost = cost
		n.spent += cost
	}
	return dir.cost > 0
}
