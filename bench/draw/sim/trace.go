package main

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

const (
	// maxTraceLength also reveals timestamps in place of gaps, which would take days to simulate.
	maxTraceLength = 31 * 24 * time.Hour
	gzipMagic      = "\x1f\x8b"
)

var (
	errNoTraces   = errors.New("no files named *.txt or *.txt.gz; bench/README.md describes traces")
	errNoRequests = errors.New("no requests")
	errEncoding   = errors.New("not plain text; save the file as UTF-8")
	errSlots      = errors.New(`expected "slots N" first, where N is how many requests a pod takes at once, from 1 to 65535`)
	errRequest    = errors.New(`expected two whole numbers such as "40 1500": the milliseconds since the previous request, and those that this one takes`)
	errTooLong    = errors.New("the request ends after more than 31 days; give the milliseconds since the previous request, not a timestamp")
)

// trace is the recorded load of one function. bench/README.md describes its format.
type trace struct {
	path     string
	slots    int
	requests []request
}

// length is when the last request arrives.
func (t *trace) length() time.Duration {
	if len(t.requests) == 0 {
		return 0
	}
	return t.requests[len(t.requests)-1].at
}

// readTraces reads a file, or the traces in a directory, or those in its subdirectory busy if it has one.
func readTraces(path string) ([]*trace, error) {
	if !isDirectory(path) {
		t, err := readTrace(path)
		return []*trace{t}, err
	}
	if busy := filepath.Join(path, "busy"); isDirectory(busy) {
		path = busy
	}
	files, err := os.ReadDir(path)
	if err != nil {
		return nil, err
	}
	var all []*trace
	for _, f := range files {
		name := strings.TrimSuffix(strings.ToLower(f.Name()), ".gz")
		if !strings.HasSuffix(name, ".txt") || strings.HasPrefix(name, ".") {
			continue
		}
		t, err := readTrace(filepath.Join(path, f.Name()))
		if err != nil {
			return nil, err
		}
		all = append(all, t)
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("%s: %w", path, errNoTraces)
	}
	return all, nil
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

func readTrace(path string) (*trace, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	t := &trace{path: path}
	if err := t.parse(f); err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return t, nil
}

func (t *trace) parse(r io.Reader) error {
	text, err := readText(r)
	if err != nil {
		return fmt.Errorf("cannot read the file: %w", err)
	}
	if strings.ContainsRune(text, 0) {
		return errEncoding
	}
	number := 0
	for line := range strings.Lines(text) {
		number++
		if err := t.parseLine(line); err != nil {
			return fmt.Errorf("line %d: %.40q: %w", number, strings.TrimSpace(line), err)
		}
	}
	if len(t.requests) == 0 {
		return errNoRequests
	}
	return nil
}

// readText returns plain or compressed text with Unix line ends, and without byte order marks.
func readText(r io.Reader) (text string, err error) {
	buffered := bufio.NewReader(r)
	r = buffered
	if head, _ := buffered.Peek(len(gzipMagic)); string(head) == gzipMagic {
		r, err = gzip.NewReader(buffered)
		if err != nil {
			return "", err
		}
	}
	data, err := io.ReadAll(r)
	return strings.NewReplacer("\r\n", "\n", "\r", "\n", "\ufeff", "").Replace(string(data)), err
}

func (t *trace) parseLine(line string) error {
	line, _, _ = strings.Cut(line, "#")
	switch fields := strings.Fields(line); {
	case len(fields) == 0:
		return nil
	case t.slots == 0:
		return t.parseSlots(fields)
	default:
		return t.parseRequest(fields)
	}
}

func (t *trace) parseSlots(fields []string) error {
	if len(fields) != 2 || !strings.EqualFold(fields[0], "slots") {
		return errSlots
	}
	n, err := strconv.ParseUint(fields[1], 10, 16)
	if err != nil || n == 0 {
		return errSlots
	}
	t.slots = int(n)
	return nil
}

func (t *trace) parseRequest(fields []string) error {
	if len(fields) != 2 {
		return errRequest
	}
	gap, gapErr := strconv.ParseUint(fields[0], 10, 63)
	duration, durationErr := strconv.ParseUint(fields[1], 10, 63)
	if gapErr != nil || durationErr != nil {
		return errRequest
	}
	if gap+duration > uint64((maxTraceLength - t.length()).Milliseconds()) {
		return errTooLong
	}
	at := t.length() + time.Duration(gap)*time.Millisecond
	t.requests = append(t.requests, request{at, time.Duration(max(1, duration)) * time.Millisecond})
	return nil
}
