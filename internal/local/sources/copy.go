package sources

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// Copier copies the folders of a Listing into one build. Each build gets files of its own, which its handler may change. Where
// the file system has clones, they take no space until then.
type Copier struct {
	Listing *Listing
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
		target := filepath.Join(to, name)
		if c.Listing.entries[path].mode.IsDir() {
			err = os.MkdirAll(target, 0o700)
		} else {
			err = c.copyFile(root, path, target)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *Copier) copyFile(root *os.Root, path, target string) error {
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
	if !clone(file, target, info.Mode().Perm()) {
		// The limit ends the copy of a file that keeps growing.
		if err := WriteFile(target, io.LimitReader(file, info.Size()), info.Mode().Perm()); err != nil {
			return err
		}
	}
	return os.Chtimes(target, time.Time{}, info.ModTime()) // by which package builddir tells the versions of a large file apart
}

// WriteFile creates a file of a build, or replaces an existing one.
func WriteFile(path string, content io.Reader, mode fs.FileMode) error {
	_ = os.Remove(path) // otherwise OpenFile fails
	file, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY|os.O_EXCL, mode|0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(file, content)
	return errors.Join(err, file.Close())
}
