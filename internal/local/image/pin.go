package image

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// Pin adds the recorded digests to the images of a stack file. An image whose sources have changed since its push stays
// as it is, with a warning: another tool may have pushed newer code, to which only the tag leads.
func Pin(file *stack.File, ownFiles []string, warnings io.Writer) error {
	pushed, err := readRecords(file.Path)
	if err != nil {
		return err
	}
	for _, f := range file.Functions {
		name, err := parseName(f.Image)
		if err != nil {
			continue // no build has accepted it
		}
		r, isRecorded := pushed[name.String()]
		if !isRecorded {
			continue
		}
		// A function without a handler may share the image of another one.
		handler := cmp.Or(f.Handler, r.Handler)
		changed, err := r.hasOtherSources(file, handler, ownFiles)
		if err != nil {
			return f.PositionOf("handler").Errorf("%s: %w", f.Name, err)
		}
		if changed {
			fmt.Fprintln(warnings, "warning:", f.Position.Sprintf("%s has changed since weir build --push, so its image is named without a digest: run that command again, or delete %s if another tool builds your images",
				f.Name, recordPath(file.Path)))
			continue
		}
		f.Image += "@" + r.Digest
	}
	return nil
}

// hasOtherSources is false without the handler's folder: a job that only deploys needs no sources.
func (r record) hasOtherSources(file *stack.File, handler string, ownFiles []string) (bool, error) {
	if _, err := os.Stat(filepath.Join(filepath.Dir(file.Path), handler)); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	sum, err := sourcesChecksum(file, handler, ownFiles)
	return sum != r.Sources, err
}

// sourcesChecksum identifies a function's own code. It leaves out what differs between the machine that builds and the one
// that deploys: the template, the build arguments, and the files that Git ignores.
func sourcesChecksum(file *stack.File, handler string, ownFiles []string) (string, error) {
	path, err := filepath.Abs(file.Path)
	if err != nil {
		return "", err
	}
	folders := []sources.Folder{{Path: handler, IsHandler: true}}
	for _, extra := range file.Copy {
		folders = append(folders, sources.Folder{Path: extra})
	}
	return sources.List(sources.Selection{Stack: path, Folders: folders, Own: ownFiles}).Checksum()
}
