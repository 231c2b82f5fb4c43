package stack

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

// MaxFileSize is the maximum size of a stack file or an environment file, in bytes.
const MaxFileSize = 1 << 20

// A pipe must have a writer within pipeWriterTimeout, and must end within pipeTimeout.
const (
	pipeWriterTimeout = 2 * time.Second
	pipeTimeout       = 30 * time.Second
	pipePollInterval  = 20 * time.Millisecond
)

var errTooLarge = errors.New("larger than 1 MiB, the limit for stack files and environment files")

// Read reads a stack file, like Parse.
func Read(path string, o Options) (*File, error) {
	data, err := readFile(path)
	if err != nil {
		return nil, fmt.Errorf("stack file: %w", err)
	}
	return Parse(data, path, o)
}

// AnchorPath makes a path absolute if the shell has reached the working directory through a link, so that later reads
// follow that link when it moves. Other paths stay as the user wrote them, for messages.
func AnchorPath(path string) string {
	dir, err := os.Getwd()
	if err != nil || !filepath.IsLocal(path) {
		return path
	}
	if resolved, err := filepath.EvalSymlinks(dir); err != nil || resolved == dir {
		return path
	}
	return filepath.Join(dir, path)
}

// readFile reads a regular file or a pipe. The error names the file.
func readFile(path string) ([]byte, error) {
	info, err := os.Stat(path)
	if err == nil && !info.Mode().IsRegular() && info.Mode()&fs.ModeNamedPipe == 0 {
		return nil, fmt.Errorf("%s is a directory or a device: expected a file", path)
	}
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe without a writer would block
	if err != nil {
		return nil, err
	}
	defer func() { _ = f.Close() }()
	start := time.Now()
	_ = f.SetReadDeadline(start.Add(pipeTimeout)) // only pipes support it
	var data []byte
	for {
		more, err := io.ReadAll(io.LimitReader(f, int64(MaxFileSize+1-len(data))))
		data = append(data, more...)
		switch waited := time.Since(start); {
		case len(data) > MaxFileSize:
			return nil, fmt.Errorf("%s: %w", path, errTooLarge)
		case err == nil && (len(data) > 0 || info == nil || info.Mode().IsRegular()):
			return data, nil
		case err == nil && waited > pipeWriterTimeout:
			return nil, fmt.Errorf("%s is a pipe to which nothing is written: expected a file", path)
		case err != nil && waited >= pipeTimeout:
			return nil, fmt.Errorf("%s is a pipe that has not ended after %s: write its content to a file first", path, pipeTimeout)
		case err != nil && !errors.Is(err, syscall.EAGAIN): // macOS does not wait for named pipes
			return nil, err
		}
		time.Sleep(pipePollInterval)
	}
}

// readRegularFile returns the content of a regular file, or nil. It never waits.
func readRegularFile(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > MaxFileSize {
		return nil
	}
	data, _ := readFile(path)
	return data
}

// ErrNoFile means that a directory has no stack file.
var ErrNoFile = errors.New("no stack file in this directory")

var functionsLine = regexp.MustCompile(`(?m)^functions:`)

// Find returns the stack file in dir: stack.yaml, stack.yml, or the only YAML file with functions.
func Find(dir string) (stackFile string, _ error) {
	for _, name := range []string{"stack.yaml", "stack.yml"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name), nil
		}
	}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return "", err
	}
	var found, broken []string
	for _, entry := range entries {
		if !slices.Contains([]string{".yml", ".yaml"}, filepath.Ext(entry.Name())) {
			continue
		}
		path := filepath.Join(dir, entry.Name())
		data := readRegularFile(path)
		hasFunctions := false
		_, _ = Parse(data, path, Options{Select: func(string) bool { hasFunctions = true; return false }})
		if hasFunctions {
			found = append(found, path)
		} else if functionsLine.Match(data) {
			broken = append(broken, path)
		}
	}
	if len(found) == 0 {
		found = broken // so that the user learns what is wrong with it
	}
	switch len(found) {
	case 0:
		return "", ErrNoFile
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("several stack files, %s: select one with -f FILE", strings.Join(found, ", "))
}
