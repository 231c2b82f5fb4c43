package sources

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/weir-run/weir/internal/local/stack"
)

// MaxPrivateSize is the size up to which a file at the top of a folder is never shared, so that a build may edit it.
const MaxPrivateSize = 1 << 20

var sharedMediaTypes = []string{"image/", "audio/", "video/", "font/", "text/html", "text/css", "text/javascript", "application/pdf"}

// Copies says where a build has its copy of each file, and what that looked like at first.
type Copies map[version]entry

// version identifies the content of a file in the project.
type version struct {
	entry
	changeTime int64
}

func (l *Listing) versionOf(path string) version {
	return version{l.entries[path], l.changeTimes[path]}
}

// Copier copies the folders of a Listing into one build. A file that can be shared, and has changed neither in the project nor in the
// previous build, becomes a hard link to that build's copy, which takes no space and hardly any time. No build links to
// the project itself, because its handler could then change the user's file.
type Copier struct {
	Listing  *Listing
	Previous Copies
	// Made gets the copies of this build.
	Made Copies
	// Skipped gets a sentence for each file that weir may not read.
	Skipped []string
}

// Copy copies a file, or the content of a directory. It replaces existing files.
func (c *Copier) Copy(ctx context.Context, folder Folder, to string) error {
	if err := c.Listing.Err(folder); err != nil {
		return err
	}
	// Paths in a Root cannot leave it, not even through a link that is newer than the listing.
	root, err := os.OpenRoot(c.Listing.root)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	for _, path := range c.Listing.paths[folder] {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		name, _ := filepath.Rel(folder.Path, path) // both are relative
		source, target := c.Listing.entries[path], filepath.Join(to, name)
		if source.mode.IsDir() {
			err = os.MkdirAll(target, 0o700)
		} else if !c.link(c.Listing.versionOf(path), target) {
			err = c.copyFile(root, path, target, canShare(name, source))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// canShare reports whether two builds may have the same copy of a file. What one version of a handler writes into it or locks
// would reach the other, so only files are shared that take long to copy: large ones, and pages and media, which come by the
// thousand. Databases never are, because each version would keep its journal in its own directory.
func canShare(name string, source entry) bool {
	if source.size > MaxPrivateSize {
		return !outputPatterns.Match(filepath.Base(name))
	}
	mediaType := mime.TypeByExtension(filepath.Ext(name))
	hasType := func(prefix string) bool { return strings.HasPrefix(mediaType, prefix) }
	return filepath.Dir(name) != "." && slices.ContainsFunc(sharedMediaTypes, hasType)
}

func (c *Copier) link(source version, target string) (linked bool) {
	previous, exists := c.Previous[source]
	if !exists {
		return false
	}
	info, err := os.Lstat(previous.real)
	if err != nil || fileEntry(previous.real, info) != previous {
		return false
	}
	isOpenDatabase := source.size > MaxPrivateSize && stack.IsBeingWritten(previous.real)
	if isOpenDatabase || os.Link(previous.real, target) != nil {
		return false
	}
	c.Made[source] = fileEntry(target, info)
	return true
}

func (c *Copier) copyFile(root *os.Root, path, target string, shared bool) error {
	source := c.Listing.entries[path]
	name, _ := filepath.Rel(c.Listing.root, source.real)                // both are absolute
	file, err := root.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // it may have become a pipe
	switch {
	case errors.Is(err, fs.ErrNotExist): // the next listing shows that
		return nil
	case errors.Is(err, fs.ErrPermission):
		c.Skipped = append(c.Skipped, fmt.Sprintf("%q is left out: %v", path, causeOf(err)))
		return nil
	case err != nil:
		return err
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return err
	}
	// The limit ends the copy of a file that keeps growing.
	if err := WriteFile(target, io.LimitReader(file, info.Size()), info.Mode().Perm()); err != nil {
		return err
	}
	info, err = os.Lstat(target)
	if err == nil && shared {
		c.Made[c.Listing.versionOf(path)] = fileEntry(target, info)
	}
	return err
}

// WriteFile creates a file of a build. It replaces an existing one without changing that, as another build may share it.
func WriteFile(path string, content io.Reader, mode fs.FileMode) error {
	_ = os.Remove(path) // otherwise OpenFile fails
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_EXCL, mode|0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}
