// Package sources follows the folders from which a function is built. It lists their files, tells sources from
// the output of programs, waits for changes, and copies the files into a build.
package sources

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/git-pkgs/gitignore"

	"github.com/weir-run/weir/internal/local/stack"
)

// maxEntries limits the files and directories of one function. Links to directories can multiply them without end.
const maxEntries = 500_000

var (
	errOutsideProject = errors.New("path escapes from the project: expected a path in the directory of the stack file")
	errLinksOutside   = errors.New("it links to a place outside the project; if the function needs it, move it into the project, or open it by its absolute path")
	errLinksUp        = errors.New("it links to a directory above itself")
	errTooManyEntries = fmt.Errorf("more than %d files: move data that the function does not need out of its folder", maxEntries)
)

// Folder is a directory or file that a build copies.
type Folder struct {
	// Path is relative to the directory of the stack file.
	Path string
	// IsHandler leaves out the subdirectories build and template, as faas-cli does.
	IsHandler bool
}

// Selection says which files belong to a function.
type Selection struct {
	// Stack is the absolute path of the stack file. Its directory is the project, which no path may leave.
	Stack   string
	Folders []Folder
	// Own has the paths of weir's own files and directories, which are left out. They need not exist.
	Own []string
}

// entry is a file or directory at one moment.
type entry struct {
	real    string // the absolute path, without links
	mode    fs.FileMode
	size    int64 // in bytes, or for a directory in entries
	modTime int64
}

func fileEntry(real string, info fs.FileInfo) entry {
	return entry{real: real, mode: info.Mode(), size: info.Size(), modTime: info.ModTime().UnixNano()}
}

// Listing is the content of a function's folders at one moment. Its paths are relative to the project.
type Listing struct {
	// Skipped has a sentence for each file that the user may expect in the build, but that is left out.
	Skipped []string

	selection Selection
	root      string // the project, without links
	entries   map[string]entry
	// changeTimes tell a file from another one with the same size and modification time, as in reproducible archives. They
	// start a build only on request, because backups and indexers change them too.
	changeTimes map[string]int64
	paths       map[Folder][]string // parents come before their content
	errs        map[Folder]error
	ignored     *gitignore.Matcher
	own         []fs.FileInfo
	// linkTargets are the real paths to which the links in the folders lead.
	linkTargets []string
}

// List reads the folders. It follows links within the project. It leaves out sockets, pipes, links without a target,
// editors' files, installed packages, the project's secrets and weir's own files.
func List(s Selection) *Listing {
	l := &Listing{
		selection:   s,
		entries:     map[string]entry{},
		changeTimes: map[string]int64{},
		paths:       map[Folder][]string{},
		errs:        map[Folder]error{},
		ignored:     gitignore.New("", gitignore.MaxIgnoreFileSize(stack.MaxFileSize)),
	}
	for _, path := range s.Own {
		if info, err := os.Stat(path); err == nil {
			l.own = append(l.own, info)
		}
	}
	var err error
	l.root, err = filepath.EvalSymlinks(filepath.Dir(s.Stack))
	for _, folder := range s.Folders {
		l.errs[folder] = err
		if err == nil {
			l.errs[folder] = (&walker{listing: l, folder: folder}).walk()
		}
	}
	return l
}

// Err returns why a folder could not be listed, or nil.
func (l *Listing) Err(folder Folder) error { return l.errs[folder] }

// Has reports whether a file or directory is listed.
func (l *Listing) Has(path string) bool {
	_, exists := l.entries[path]
	return exists
}

// resolve follows the links of an absolute path, which must end in the project.
func (l *Listing) resolve(path string) (real string, _ fs.FileInfo, _ error) {
	real, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", nil, err
	}
	if !isWithin(l.root, real) {
		return "", nil, errOutsideProject
	}
	info, err := os.Stat(real)
	return real, info, err
}

// isWithin reports whether path is dir, or below it.
func isWithin(dir, path string) bool {
	relative, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(relative)
}

// readIgnoreFile adds the .gitignore of a directory.
func (l *Listing) readIgnoreFile(dir string) {
	real, info, err := l.resolve(filepath.Join(l.root, dir, ".gitignore"))
	if err != nil || !info.Mode().IsRegular() {
		return
	}
	if dir == "." {
		dir = ""
	}
	l.ignored.AddFromFile(real, dir)
}

// walker adds one folder to a Listing.
type walker struct {
	listing *Listing
	folder  Folder
	// parents are the real directories that the walk has entered, and not yet left.
	parents []string
}

func (w *walker) walk() error {
	l, top := w.listing, filepath.Clean(w.folder.Path)
	if !filepath.IsLocal(top) {
		return fmt.Errorf("%s: %w", w.folder.Path, errOutsideProject)
	}
	real, info, err := l.resolve(filepath.Join(l.root, top))
	if errors.Is(err, errOutsideProject) {
		return fmt.Errorf("%s: %w", w.folder.Path, err)
	} else if err != nil {
		return err
	}
	for _, dir := range parentsOf(top) {
		l.readIgnoreFile(dir)
	}
	return w.add(top, real, info)
}

// parentsOf returns the directories above a relative path, beginning with ".".
func parentsOf(path string) []string {
	if path == "." {
		return nil
	}
	return append(parentsOf(filepath.Dir(path)), filepath.Dir(path))
}

func (w *walker) add(path, real string, info fs.FileInfo) error {
	l := w.listing
	if len(l.entries) >= maxEntries {
		return errTooManyEntries
	}
	switch {
	case info.Mode().IsRegular():
		l.entries[path] = fileEntry(real, info)
		l.changeTimes[path] = changeTime(info.Sys().(*syscall.Stat_t))
		l.paths[w.folder] = append(l.paths[w.folder], path)
	case info.IsDir():
		return w.addDirectory(path, real)
	}
	return nil
}

func (w *walker) addDirectory(path, real string) error {
	l, isTop := w.listing, len(w.parents) == 0
	children, err := os.ReadDir(real)
	if err != nil {
		return err
	}
	has := func(name string) bool {
		return slices.ContainsFunc(children, func(child fs.DirEntry) bool { return child.Name() == name })
	}
	if !isTop && has("pyvenv.cfg") { // a virtual environment can have any name
		return nil
	}
	if has(".gitignore") {
		l.readIgnoreFile(path)
	}
	l.entries[path] = entry{real: real, mode: fs.ModeDir, size: int64(len(children))}
	l.paths[w.folder] = append(l.paths[w.folder], path)

	w.parents = append(w.parents, real)
	defer func() { w.parents = w.parents[:len(w.parents)-1] }()
	for _, child := range children {
		isBuildOfFaasCLI := isTop && w.folder.IsHandler && (child.Name() == "build" || child.Name() == "template")
		childPath := filepath.Join(path, child.Name())
		// A handler in the directory of the stack file must not get the secrets of all functions.
		if isBuildOfFaasCLI || childPath == stack.SecretsDir || childPath == stack.ImagesFile || isScratch(child.Name()) {
			continue
		}
		err := w.addChild(childPath, filepath.Join(real, child.Name()), child)
		switch {
		case errors.Is(err, errTooManyEntries):
			return err
		case err != nil && !errors.Is(err, fs.ErrNotExist):
			l.Skipped = append(l.Skipped, fmt.Sprintf("%q is left out: %v", childPath, causeOf(err)))
		}
	}
	return nil
}

func (w *walker) addChild(path, real string, child fs.DirEntry) error {
	info, err := child.Info()
	if err == nil && info.Mode()&fs.ModeSymlink != 0 {
		real, info, err = w.followLink(real)
	}
	if err != nil {
		return err
	}
	if w.listing.belongsToWeir(info) {
		return nil
	}
	return w.add(path, real, info)
}

// followLink returns the target of a link, unless that is outside the project, or would make the walk endless.
func (w *walker) followLink(link string) (real string, _ fs.FileInfo, _ error) {
	real, info, err := w.listing.resolve(link)
	switch {
	case errors.Is(err, errOutsideProject):
		return "", nil, errLinksOutside
	case err != nil:
		return "", nil, err
	case slices.ContainsFunc(w.parents, func(parent string) bool { return isWithin(real, parent) }):
		return "", nil, errLinksUp
	}
	w.listing.linkTargets = append(w.listing.linkTargets, real)
	return real, info, nil
}

func (l *Listing) belongsToWeir(info fs.FileInfo) bool {
	return slices.ContainsFunc(l.own, func(own fs.FileInfo) bool { return os.SameFile(own, info) })
}

// causeOf removes the path from an error of the file system.
func causeOf(err error) error {
	if pathError, ok := errors.AsType[*fs.PathError](err); ok {
		return pathError.Err
	}
	return err
}

// touchedSince returns the files that differ only in their change times, in alphabetical order.
func (l *Listing) touchedSince(old *Listing) []string {
	var touched []string
	for path, at := range l.changeTimes {
		if at != old.changeTimes[path] && l.entries[path] == old.entries[path] && l.kindOf(path) != kindStack {
			touched = append(touched, path)
		}
	}
	slices.Sort(touched)
	return touched
}

// changedSince returns the files that are new, gone or different, in alphabetical order.
func (l *Listing) changedSince(old *Listing) []string {
	var changed []string
	for path, e := range l.entries {
		if !e.mode.IsDir() && e != old.entries[path] {
			changed = append(changed, path)
		}
	}
	for path, e := range old.entries {
		if now, exists := l.entries[path]; !e.mode.IsDir() && (!exists || now.mode.IsDir()) {
			changed = append(changed, path)
		}
	}
	slices.Sort(changed)
	return changed
}
