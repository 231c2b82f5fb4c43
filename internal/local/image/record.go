package image

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/google/renameio/v2"

	"github.com/weir-run/weir/internal/local/stack"
)

// recordVersion is the version of the file's format.
const recordVersion = 1

// record describes the last push of an image.
type record struct {
	Digest string `json:"digest"`
	// Handler is the folder that it was built from, as the stack file names it.
	Handler string `json:"handler"`
	// Sources is the result of sourcesChecksum, and Inputs that of inputs.checksum.
	Sources string `json:"sources"`
	Inputs  string `json:"inputs"`
}

// records has the full names of images as keys.
type records map[string]record

type recordFile struct {
	Version int     `json:"version"`
	Images  records `json:"images"`
}

// recordPath returns the file that records the pushes for all stack files in one directory.
func recordPath(stackFile string) string {
	return filepath.Join(filepath.Dir(stackFile), stack.ImagesFile)
}

func readRecords(stackFile string) (records, error) {
	path := recordPath(stackFile)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return records{}, nil
	} else if err != nil {
		return nil, err
	}
	all, err := parseRecords(text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w: restore the file, or delete it and run weir build --push", path, err)
	}
	return all, nil
}

func parseRecords(text []byte) (records, error) {
	var file recordFile
	if err := json.Unmarshal(text, &file); err != nil {
		return nil, err
	}
	if file.Version != recordVersion || file.Images == nil {
		return nil, fmt.Errorf("expected images in version %d of the format; a newer weir may have written it", recordVersion)
	}
	for name, r := range file.Images {
		if !digestPattern.MatchString(r.Digest) {
			return nil, fmt.Errorf("%.200q has no valid digest", name)
		}
	}
	return file.Images, nil
}

// writeRecord replaces the record of one image. Builds of other functions may do the same meanwhile.
func writeRecord(stackFile, name string, r record) error {
	dir, err := os.Open(filepath.Dir(stackFile))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }()
	_ = syscall.Flock(int(dir.Fd()), syscall.LOCK_EX) // some file systems lock no directories
	all, err := readRecords(stackFile)
	if err != nil || all[name] == r {
		return err
	}
	all[name] = r
	text, _ := json.MarshalIndent(recordFile{Version: recordVersion, Images: all}, "", "  ") // it has only text and a number
	if err := renameio.WriteFile(recordPath(stackFile), append(text, '\n'), 0o644); err != nil {
		return fmt.Errorf("the image is in its registry, but weir generate will not know its digest: %w", err)
	}
	return nil
}
