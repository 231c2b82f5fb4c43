// Package static serves the files of a directory, for mode static.
package static

import (
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Handler serves the files of dir. With listing, it also lists the directories that have no index.html.
func Handler(dir string, listing bool) http.Handler {
	return http.FileServer(visibleFiles{dir, listing})
}

// visibleFiles opens the files of a directory that clients may read: none that are hidden,
// except in /.well-known (RFC 8615), and none outside of it, whatever symbolic links say.
// A directory can only be opened if it has an index.html, or with listing.
type visibleFiles struct {
	dir     string
	listing bool
}

// Open implements http.FileSystem.
func (s visibleFiles) Open(name string) (http.File, error) {
	name = strings.TrimPrefix(path.Clean("/"+name), "/")
	visible := name
	if first, rest, _ := strings.Cut(name, "/"); first == ".well-known" {
		visible = rest
	}
	if slices.ContainsFunc(strings.Split(visible, "/"), isDotfile) {
		return nil, fs.ErrNotExist
	}
	root, err := os.OpenRoot(s.dir)
	if err != nil {
		return nil, translateOpenError(err)
	}
	defer root.Close()
	name = filepath.FromSlash(path.Join(".", name))
	f, err := root.Open(name)
	if err != nil {
		return nil, translateOpenError(err)
	}
	info, err := f.Stat()
	if err == nil && !info.IsDir() {
		return f, nil
	}
	if err == nil && !s.listing {
		info, err = root.Stat(filepath.Join(name, "index.html"))
		if err == nil && info.IsDir() {
			err = fs.ErrNotExist
		}
	}
	if err != nil {
		f.Close()
		return nil, translateOpenError(err)
	}
	return visibleDir{f}, nil
}

func isDotfile(name string) bool { return strings.HasPrefix(name, ".") }

// translateOpenError returns fs.ErrNotExist, unless access is denied or the system has a problem.
// The error for a path that leaves the directory has no errno.
func translateOpenError(err error) error {
	var errno syscall.Errno
	if !errors.As(err, &errno) || errno == syscall.ENOTDIR || errno == syscall.ELOOP || errno == syscall.ENAMETOOLONG {
		return fs.ErrNotExist
	}
	return err
}

// visibleDir lists only files that are not hidden.
type visibleDir struct{ http.File }

func (d visibleDir) Readdir(n int) ([]fs.FileInfo, error) {
	all, err := d.File.Readdir(n)
	return slices.DeleteFunc(all, func(f fs.FileInfo) bool { return isDotfile(f.Name()) }), err
}
