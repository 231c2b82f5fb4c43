package resource

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strconv"
	"time"

	"golang.org/x/sys/unix"
)

var (
	// ErrNoData is returned by a source that has no sample in normal operation: the
	// handler has not started, or a file system is read-only or has no inodes.
	ErrNoData = errors.New("no data")
	// errFormat is returned for a file whose content the kernel would not write.
	errFormat = errors.New("unexpected content")
)

// Sample is the usage of a resource and its limit, 0 if that is unknown. Used can
// be higher than Limit if the limit was lowered.
type Sample struct{ Used, Limit uint64 }

// UsedFraction is Used ÷ Limit, 0 without a limit.
func (s Sample) UsedFraction() float64 {
	if s.Limit == 0 {
		return 0
	}
	return float64(s.Used) / float64(s.Limit)
}

// Source reads the usage of a resource. It appends its samples to dst; if there
// are several, the first is that of the innermost cgroup. A source is used by one
// goroutine. After an error, Read can be called again.
type Source interface {
	Read(dst []Sample) ([]Sample, error)
}

// resultTTL says how long a source may use a result that is expensive to get.
type resultTTL struct {
	reads int // that may still use it
	until time.Time
}

// readInterval is the usual time between two reads of a source.
const readInterval = 200 * time.Millisecond

// newResultTTL allows n reads, or fewer if samples are rare.
func newResultTTL(n int) resultTTL {
	return resultTTL{n, time.Now().Add(time.Duration(n) * readInterval)}
}

// isValid is called once in each read.
func (r *resultTTL) isValid() bool {
	r.reads--
	return r.reads >= 0 && time.Now().Before(r.until)
}

// hostFS is the file system of this machine. In addition to os.DirFS, it opens
// small files without registering them with the poller, which for a cgroup file
// takes longer than reading it.
type hostFS struct{ fs.FS }

func newHostFS() hostFS { return hostFS{os.DirFS("/")} }

// Stat implements fs.StatFS. Without it, fs.Stat would open the file.
func (h hostFS) Stat(name string) (fs.FileInfo, error) { return fs.Stat(h.FS, name) }

// openSmall opens a file that can be read without blocking.
func (hostFS) openSmall(name string) (io.ReadCloser, error) {
	for {
		fd, err := unix.Open("/"+name, unix.O_RDONLY|unix.O_CLOEXEC, 0)
		switch err {
		case nil:
			return smallFile{fd: fd, name: name}, nil
		case unix.EINTR:
		default:
			return nil, &fs.PathError{Op: "open", Path: name, Err: err}
		}
	}
}

type smallFile struct {
	fd   int
	name string
}

func (f smallFile) Read(b []byte) (int, error) {
	for {
		n, err := unix.Read(f.fd, b)
		switch {
		case err == unix.EINTR:
		case err != nil:
			return 0, &fs.PathError{Op: "read", Path: f.name, Err: err}
		case n == 0 && len(b) > 0:
			return 0, io.EOF
		default:
			return n, nil
		}
	}
}

func (f smallFile) Close() error { return unix.Close(f.fd) }

// maxFileSize is the maximum size of a file. The list of mounts of a busy node takes a
// few hundred KiB.
const maxFileSize = 4 << 20

// fileReader reads small files of /proc and /sys into a reused buffer.
type fileReader struct {
	root fs.FS
	buf  []byte
}

func (f *fileReader) open(name string) (io.ReadCloser, error) {
	if host, ok := f.root.(hostFS); ok {
		return host.openSmall(name)
	}
	return f.root.Open(name)
}

// readFile returns the content of a file. It is valid until the next call.
func (f *fileReader) readFile(name string) ([]byte, error) {
	file, err := f.open(name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if f.buf == nil {
		f.buf = make([]byte, 4<<10)
	}
	n := 0
	for {
		read, err := file.Read(f.buf[n:])
		n += read
		switch {
		case err == io.EOF:
			return f.buf[:n], nil
		case err != nil:
			return nil, err
		case n == maxFileSize:
			return nil, fmt.Errorf("%s: more than %d bytes", name, maxFileSize)
		case n == len(f.buf):
			f.buf = append(f.buf, make([]byte, min(n, maxFileSize-n))...)
		}
	}
}

// readNumber reads a file that contains one number.
func (f *fileReader) readNumber(name string) (uint64, error) { return f.parse(name, parseNumber) }

// readLimit reads a file that contains a limit. It returns 0 if there is no limit.
func (f *fileReader) readLimit(name string) (uint64, error) { return f.parse(name, parseLimit) }

func (f *fileReader) parse(name string, parse func([]byte) (uint64, bool)) (uint64, error) {
	text, err := f.readFile(name)
	if err != nil {
		return 0, err
	}
	n, ok := parse(text)
	if !ok {
		return 0, fmt.Errorf("%s: %w", name, errFormat)
	}
	return n, nil
}

// parseNumber accepts only digits and an optional newline.
func parseNumber(text []byte) (uint64, bool) {
	n, err := strconv.ParseUint(string(bytes.TrimSuffix(text, []byte("\n"))), 10, 64)
	return n, err == nil
}

// noLimit and higher values mean that there is no limit. The kernel rounds its
// largest number of bytes down to pages, which have 64 KiB at most.
const noLimit = 0x7FFFFFFFFFFF0000

// parseLimit returns 0 if there is no limit. A limit of 0 also means none: no
// process could run under it and read it.
func parseLimit(text []byte) (uint64, bool) {
	if string(bytes.TrimSuffix(text, []byte("\n"))) == "max" {
		return 0, true
	}
	n, ok := parseNumber(text)
	if n >= noLimit {
		n = 0
	}
	return n, ok
}

// statField returns the number after name, in a file with a name and a number per
// line.
func statField(text []byte, name string) (uint64, bool) {
	for line := range bytes.Lines(text) {
		if rest, ok := bytes.CutPrefix(line, []byte(name)); ok && len(rest) > 0 && rest[0] == ' ' {
			return parseNumber(rest[1:])
		}
	}
	return 0, false
}
