package watchdog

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
	"time"

	"github.com/weir-run/weir/internal/base/wait"
)

// static serves files. It sets a write deadline for the connection, because
// http.FileServer cannot be interrupted.
func static(dir string, listing bool) runner {
	files := http.FileServer(staticFiles{dir, listing})
	return func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		_ = http.NewResponseController(w).SetWriteDeadline(wait.Earlier(exec, write))
		files.ServeHTTP(w, r)
		return nil
	}
}

// staticFiles opens the files of a directory that clients may read: none that are hidden,
// except in /.well-known (RFC 8615), and none outside of it, whatever symbolic links say.
// A directory can only be opened if it has an index.html, or with listing.
type staticFiles struct {
	dir     string
	listing bool
}

// Open implements http.FileSystem.
func (s staticFiles) Open(name string) (http.File, error) {
	name = strings.TrimPrefix(path.Clean("/"+name), "/")
	visible := name
	if first, rest, _ := strings.Cut(name, "/"); first == ".well-known" {
		visible = rest
	}
	if slices.ContainsFunc(strings.Split(visible, "/"), hidden) {
		return nil, fs.ErrNotExist
	}
	root, err := os.OpenRoot(s.dir)
	if err != nil {
		return nil, staticError(err)
	}
	defer root.Close()
	name = filepath.FromSlash(path.Join(".", name))
	f, err := root.Open(name)
	if err != nil {
		return nil, staticError(err)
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
		return nil, staticError(err)
	}
	return staticDir{f}, nil
}

func hidden(name string) bool { return strings.HasPrefix(name, ".") }

// staticError returns fs.ErrNotExist, unless access is denied or the system has a problem.
// The error for a path that leaves the directory has no errno.
func staticError(err error) error {
	var errno syscall.Errno
	if !errors.As(err, &errno) || errno == syscall.ENOTDIR || errno == syscall.ELOOP || errno == syscall.ENAMETOOLONG {
		return fs.ErrNotExist
	}
	return err
}

// staticDir lists only files that are not hidden.
type staticDir struct{ http.File }

func (d staticDir) Readdir(n int) ([]fs.FileInfo, error) {
	all, err := d.File.Readdir(n)
	return slices.DeleteFunc(all, func(f fs.FileInfo) bool { return hidden(f.Name()) }), err
}
