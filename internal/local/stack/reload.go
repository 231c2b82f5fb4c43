package stack

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
)

var errStillBeingWritten = errors.New("seems to be incomplete: a program is still writing it")

// Reader reads the same stack file again and again. It refuses a version that looks like a part of
// a file, because a program is still writing it or has failed to. It is not safe for concurrent use.
type Reader struct {
	Path    string
	Options Options

	last *File // the last version without errors
	// read has the text of each file at the last attempt, and writing whether one was still being written.
	read    map[string]string
	writing bool
}

// Read is like the function Read.
func (r *Reader) Read() (*File, error) {
	r.read, r.writing = map[string]string{r.Path: decodeText(readRegularFile(r.Path))}, false
	file, err := Read(r.Path, r.Options)
	if file != nil {
		r.read = file.sources
	}
	if err != nil {
		return file, err
	}
	if r.last != nil {
		if err := file.checkNotTruncated(r.last); err != nil {
			r.writing = errors.Is(err, errStillBeingWritten)
			return nil, err
		}
	}
	r.last = file
	return file, nil
}

// LastReadChecksum returns a checksum of what Read has read last: the stack file and its environment files.
func (r *Reader) LastReadChecksum() string { return checksum(r.read, r.writing) }

// CurrentChecksum returns the checksum of the same files as they are now. shortened is true if one of them has
// only the first lines of its last version: either the user has deleted the others, or they are
// still to come.
func (r *Reader) CurrentChecksum() (sum string, shortened bool) {
	now, writing := maps.Clone(r.read), false
	for path := range now {
		if info, err := os.Stat(path); err == nil && info.Mode()&fs.ModeNamedPipe != 0 {
			continue // it would take the content away from Read
		}
		now[path] = decodeText(readRegularFile(path))
		writing = writing || r.writing && IsBeingWritten(path)
		if r.last != nil && strings.TrimSpace(now[path]) != "" {
			rest, isStart := strings.CutPrefix(r.last.sources[path], now[path])
			shortened = shortened || isStart && strings.TrimSpace(rest) != ""
		}
	}
	return checksum(now, writing), shortened
}

func checksum(texts map[string]string, writing bool) string {
	hash := sha256.New()
	fmt.Fprintf(hash, "%q %t", texts, writing) // sorted by path
	return string(hash.Sum(nil))
}

// checkNotTruncated returns an error if the stack file or an environment file seems to be cut off.
func (f *File) checkNotTruncated(last *File) error {
	if f.unfinished && len(last.Functions) > 0 {
		return fmt.Errorf("%s seems to be cut off: nothing follows functions:. To remove all functions, write functions: {}", f.Path)
	}
	for _, path := range slices.Sorted(maps.Keys(f.sources)) {
		text, old := f.sources[path], last.sources[path]
		if text == old || strings.TrimSpace(old) == "" {
			continue
		}
		lost := f.lacksKeysOf(last, path)
		lastLine := text[strings.LastIndexByte(text, '\n')+1:]
		at := Position{path, strings.Count(strings.TrimRight(text, "\n "), "\n") + 1}
		switch {
		case strings.TrimSpace(text) == "":
			return fmt.Errorf("%s is empty. To remove its variables, remove it from environment_file", path)
		case lost && IsBeingWritten(path):
			return fmt.Errorf("%s %w", path, errStillBeingWritten)
		case lost && strings.HasPrefix(old, text) && strings.HasSuffix(strings.TrimSpace(text), ":"):
			return at.Errorf("the file seems to be cut off after this key. If it is complete, remove the key")
		case strings.TrimSpace(lastLine) == "" || strings.ContainsAny(text[len(text)-1:], `}]"'`) || strings.Contains("\n"+old+"\n", "\n"+lastLine+"\n"):
			// The last line is complete.
		case lost && strings.HasSuffix(old, "\n"), strings.Contains(old[:strings.LastIndexByte(old, '\n')+1], lastLine) && !strings.HasPrefix(text, old):
			return at.Errorf("the file seems to be cut off in this line. If it is complete, end it with a line break")
		}
	}
	return nil
}

// lacksKeysOf reports whether a function or a key is gone that last has in the file with a path.
func (f *File) lacksKeysOf(last *File, path string) bool {
	functions := map[string]*Function{}
	for _, function := range f.Functions {
		functions[function.Name] = function
	}
	for _, old := range last.Functions {
		now := functions[old.Name]
		if now == nil {
			return true
		}
		for key, at := range old.Keys {
			if at.File == path && now.Keys[key].File != path {
				return true
			}
		}
	}
	return false
}
