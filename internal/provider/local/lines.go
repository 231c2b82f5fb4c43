package local

import (
	"fmt"
	"io"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/contract"
	"github.com/weir-run/weir/internal/process"
)

// maxLine is more than the length of fwatchdog's lines by default. Longer lines are split.
const maxLine = 128 << 10

// Limits for the last output of a replica, which is logged when it exits.
const (
	maxLastLines = 10
	maxLastLine  = 300
)

// outputCopier copies the output of a process to weir's output, with a prefix for each line. It
// stores the last lines of stderr.
type outputCopier struct {
	out    io.Writer
	prefix string
	// record gets each line without the prefix and the line break.
	record func(line string)
	// onLine gets each line of stderr in the same form.
	onLine func(line string)

	mu   sync.Mutex
	last []string
}

// pipe creates a pipe and copies its lines until all writers have closed it. The caller closes
// write.
func (l *outputCopier) pipe(copying *sync.WaitGroup, keep bool) (read, write *os.File, err error) {
	if read, write, err = os.Pipe(); err != nil {
		return nil, nil, err
	}
	copying.Go(func() {
		_ = process.CopyLines(lineWriter{l, keep}, read, maxLine, nil)
		_ = read.Close()
	})
	return read, write, nil
}

type lineWriter struct {
	*outputCopier
	keep bool
}

// Write implements io.Writer for one complete line. It ignores errors.
func (w lineWriter) Write(line []byte) (int, error) {
	text := strings.TrimSuffix(string(line), "\n")
	w.record(text)
	_, _ = w.out.Write(append([]byte(w.prefix), line...))
	if w.keep {
		w.remember(text)
		w.onLine(text)
	}
	return len(line), nil
}

func (l *outputCopier) remember(line string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.last) == maxLastLines {
		l.last = append(l.last[:0], l.last[1:]...)
	}
	l.last = append(l.last, line[:min(len(line), maxLastLine)])
}

// forkMessage is part of the last line that fwatchdog writes before it starts the handler.
const forkMessage = " Forking: "

// lastOutput returns the last lines as one text, without what fwatchdog writes before it starts the
// handler.
func (l *outputCopier) lastOutput() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	last := l.last
	for i, line := range l.last[:max(0, len(l.last)-1)] {
		if strings.Contains(line, forkMessage) || strings.Contains(line, contract.LogGivenPort) {
			last = l.last[i+1:]
		}
	}
	return strings.Join(last, " | ")
}

// pipes are the pipes for stdout and stderr of a process.
type pipes struct {
	copying        sync.WaitGroup
	stdout, stderr *os.File // for the process
	read           [2]*os.File
}

func (l *outputCopier) pipes() (*pipes, error) {
	p := &pipes{}
	var err error
	if p.read[0], p.stdout, err = l.pipe(&p.copying, false); err != nil {
		return nil, fmt.Errorf("pipe for the output: %w", err)
	}
	if p.read[1], p.stderr, err = l.pipe(&p.copying, true); err != nil {
		_ = p.stdout.Close()
		return nil, fmt.Errorf("pipe for the output: %w", err)
	}
	return p, nil
}

// closeWriters closes weir's copies of the writing ends after the process has started.
func (p *pipes) closeWriters() {
	_ = p.stdout.Close()
	_ = p.stderr.Close()
}

// outputTimeout is how long weir waits for output after the end of a process.
const outputTimeout = 2 * time.Second

// wait waits until all output is copied.
func (p *pipes) wait() {
	for _, f := range p.read {
		_ = f.SetReadDeadline(time.Now().Add(outputTimeout))
	}
	p.copying.Wait()
}
