package builddir

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

var (
	// cacheNames are what interpreters and tools derive from the code.
	cacheNames = []string{"__pycache__", ".cache", ".mypy_cache", ".pytest_cache", ".ruff_cache", ".DS_Store"}
	// journalSuffixes follow the name of a database in those of the files that SQLite and DuckDB keep beside it.
	journalSuffixes = []string{"-wal", "-shm", "-journal", ".wal"}
)

// hasPackages reports whether a build installs packages into a directory. What they write there counts as a cache.
func hasPackages(path string) bool { return filepath.Base(path) == "node_modules" || path == ".venv" }

// unit has paths that move together or not at all: a new directory, a link, or a file and its journals. They are sorted.
type unit []string

// contents says whose the files of a build are. Its paths are relative to the build.
type contents struct {
	// handlers are new or changed, and unreadable may be.
	handlers   []unit
	unreadable []string
	// originals has each directory after its files. caches include sockets and pipes.
	originals, caches []string
}

func (c *contents) hasHandlerFiles() bool { return len(c.handlers) > 0 || len(c.unreadable) > 0 }

// scan compares a directory of the build with the record. It follows no links.
func (b *Build) scan(dir string) *contents {
	c := &contents{}
	b.addDirectory(c, dir)
	// Beside other files, a handler may count on its empty directories. Without any, it starts as it did the first time.
	if dir == "." && !slices.ContainsFunc(c.handlers, b.hasContent) {
		c.caches = append(c.caches, slices.Concat(c.handlers...)...)
		c.handlers = nil
	}
	return c
}

// hasContent is false only for an empty directory.
func (b *Build) hasContent(u unit) bool {
	if !isDir(b.path(u[0])) {
		return true
	}
	dir, err := os.Open(b.path(u[0]))
	if err != nil {
		return true
	}
	defer func() { _ = dir.Close() }()
	_, err = dir.Readdirnames(1)
	return err != io.EOF
}

func (b *Build) addDirectory(c *contents, dir string) {
	entries, err := os.ReadDir(b.path(dir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.unreadable = append(c.unreadable, dir)
		return
	}
	files := map[string]unit{}
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		isOriginalDir := e.IsDir() && b.record[path].kind.IsDir()
		isCache := slices.Contains(cacheNames, e.Name()) || e.Type()&(fs.ModeSocket|fs.ModeNamedPipe) != 0
		switch {
		case path == MarkerFile:
		case isCache, isOriginalDir && hasPackages(path):
			c.caches = append(c.caches, path)
		case isOriginalDir:
			b.addDirectory(c, path)
			c.originals = append(c.originals, path)
		case e.Type().IsRegular():
			files[databaseOf(path)] = append(files[databaseOf(path)], path)
		default:
			b.addUnit(c, unit{path})
		}
	}
	for _, u := range files {
		b.addUnit(c, u)
	}
}

func (b *Build) addUnit(c *contents, u unit) {
	isHandlers := func(path string) bool {
		info, err := os.Lstat(b.path(path))
		if err != nil {
			return !errors.Is(err, fs.ErrNotExist)
		}
		return !b.record.isUnchanged(path, info) && !isBlankJournal(u[0], path, info)
	}
	if slices.ContainsFunc(u, isHandlers) {
		c.handlers = append(c.handlers, u)
	} else {
		c.originals = append(c.originals, u...)
	}
}

// databaseOf returns the file of which path may be a journal, or else path itself.
func databaseOf(path string) string {
	for _, suffix := range journalSuffixes {
		if database, found := strings.CutSuffix(path, suffix); found {
			return database
		}
	}
	return path
}

// isBlankJournal reports whether path is a journal of the database that has no data. Mere reading creates those.
func isBlankJournal(database, path string, info fs.FileInfo) bool {
	isJournal := path != database && databaseOf(path) == database
	return isJournal && (info.Size() == 0 || strings.HasSuffix(path, "-shm"))
}

func (b *Build) path(name string) string { return filepath.Join(b.Dir, name) }

// removeAllButHandlerFiles reports whether there are any.
func (b *Build) removeAllButHandlerFiles() (someStay bool) {
	c := b.scan(".")
	b.removeCaches(c)
	for _, path := range c.originals {
		_ = os.Remove(b.path(path)) // a directory may have files of the handler
	}
	return c.hasHandlerFiles()
}

func (b *Build) removeCaches(c *contents) {
	for _, path := range c.caches {
		_ = os.RemoveAll(b.path(path))
	}
}
