package builddir

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/google/renameio/v2"
)

const (
	// recordSuffix follows the name of a build in that of its record. That is a released format: the header, then a line
	// for each file.
	recordSuffix = ".record"
	recordHeader = "weir build record 1\n"
	recordLine   = "%q %d %d %d %q\n"
	// maxHashedSize is the size above which a file is known by its time. A model would take too long to read at each save.
	maxHashedSize = 16 << 20
)

// record has the files of a build before its first process, by their relative paths.
type record map[string]original

// original describes a file or directory of a record.
type original struct {
	kind          fs.FileMode // only the type
	size, modTime int64
	// sample is a checksum or a time, by which the versions of a regular file in two builds are compared.
	sample string
}

func makeRecord(dir string) (record, error) {
	r := record{}
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		o := original{kind: e.Type(), size: info.Size(), modTime: info.ModTime().UnixNano()}
		if o.kind.IsRegular() {
			o.sample, err = sampleOf(path, o)
		}
		name, _ := filepath.Rel(dir, path) // it is below dir
		r[name] = o
		if e.IsDir() && hasPackages(name) {
			return fs.SkipDir
		}
		return err
	})
	return r, err
}

func sampleOf(path string, o original) (string, error) {
	if o.size > maxHashedSize {
		return fmt.Sprintf("%d@%d", o.size, o.modTime), nil
	}
	content, err := os.ReadFile(path)
	return fmt.Sprintf("%d-%.16x", o.size, sha256.Sum256(content)), err
}

func (r record) hasLargeFile() bool {
	for _, o := range r {
		if o.size > maxHashedSize {
			return true
		}
	}
	return false
}

// isUnchanged reports whether a file is still that of the record. A power cut can shorten it without a change of its time.
func (r record) isUnchanged(path string, info fs.FileInfo) bool {
	o, exists := r[path]
	return exists && info.Mode().Type() == o.kind && info.ModTime().UnixNano() == o.modTime && info.Size() <= o.size
}

func (r record) write(path string) error {
	text := bytes.NewBufferString(recordHeader)
	for name, o := range r {
		fmt.Fprintf(text, recordLine, name, o.kind, o.size, o.modTime, o.sample)
	}
	return writeDurably(path, text.Bytes())
}

func writeDurably(path string, text []byte) error {
	return renameio.WriteFile(path, text, 0o600, renameio.WithTempDir(filepath.Dir(path)))
}

func readRecord(path string) (_ record, modified time.Time, _ error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, time.Time{}, err
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil {
		return nil, time.Time{}, err
	}
	lines := bufio.NewScanner(file)
	if !lines.Scan() || lines.Text()+"\n" != recordHeader {
		return nil, time.Time{}, errors.New("unknown format")
	}
	r := record{}
	for lines.Scan() {
		var name string
		var o original
		if _, err := fmt.Sscanf(lines.Text()+"\n", recordLine, &name, &o.kind, &o.size, &o.modTime, &o.sample); err != nil {
			return nil, time.Time{}, err
		}
		r[name] = o
	}
	return r, info.ModTime(), lines.Err()
}
