package watchdog

import (
	"bytes"
	"encoding/json"
	"io"
	"log/slog"
	"os"
	"time"
	"unicode/utf8"

	"github.com/weir-run/weir/internal/base/logs"
	"github.com/weir-run/weir/internal/fwatchdog/handler"
	"github.com/weir-run/weir/internal/host/process"
)

// logOutput is the watchdog's log, and the way of the handler's lines to Stdout and Stderr.
type logOutput struct {
	log, accessLog *logger
	stdout, stderr *logs.Writer
	prefix         bool // the handler's lines get date, time and stream as text
	maxLine        int
	interactive    bool // the handler writes to the terminal itself
}

func (o *logOutput) open(stdout, stderr io.Writer, c *Config) {
	o.stderr = logs.New(stderr)
	o.log = newLogger(withMark(o.stderr, c.logMark), c.LogFormat)
	o.log.announces = c.replica && !c.startedByWeirRun && o.log.json == nil
	o.accessLog = newLogger(withMark(o.stderr.Batched(), c.logMark), c.LogFormat)
	o.prefix, o.maxLine = c.PrefixLogs && o.log.json == nil, c.LogBufferSize
	o.stderr.OnDropped = func(lines uint64) { o.log.warnf("%d log lines dropped: nobody has read stderr", lines) }
	if sameFile(stdout, stderr) {
		o.stdout = o.stderr // two buffers would write into each other's lines
		return
	}
	o.stdout = logs.New(stdout)
	o.stdout.OnDropped = func(lines uint64) { o.log.warnf("%d log lines dropped: nobody has read stdout", lines) }
}

func (o *logOutput) shrinkBuffers() {
	o.stdout.Shrink()
	o.stderr.Shrink()
}

// inheritedStdio returns the streams of this process that a command after -- gets, as it would from any init.
func (c *Config) inheritedStdio(stdout, stderr io.Writer) (s handler.Stdio) {
	if !c.fromArguments {
		return s
	}
	// Not /dev/null, because some servers exit at the end of their input. The Supervisor passes a terminal on.
	if input, err := os.Stdin.Stat(); err == nil && input.Mode()&os.ModeCharDevice == 0 {
		s.Stdin = os.Stdin
	}
	changesLines := c.PrefixLogs || c.LogFormat == "json" || c.LogBufferSize != defaultSettings().LogBufferSize
	switch {
	case changesLines || stdout != os.Stdout || stderr != os.Stderr:
	case process.IsControllingTerminal(os.Stdout) && process.IsControllingTerminal(os.Stderr):
		s.Stdout, s.Stderr = os.Stdout, os.Stderr
	case isSocket(os.Stdout): // the handler could not open it as /dev/stdout
	case !sameFile(stdout, stderr): // otherwise the log would be written into the handler's lines
		s.Stdout = os.Stdout
	}
	return s
}

func isSocket(f *os.File) bool {
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeSocket != 0
}

func sameFile(a, b io.Writer) bool {
	stat := func(w io.Writer) (info os.FileInfo) {
		if f, ok := w.(*os.File); ok {
			info, _ = f.Stat()
		}
		return info
	}
	return os.SameFile(stat(a), stat(b))
}

// droppedLines returns how many log lines were lost.
func (o *logOutput) droppedLines() uint64 {
	if o.stdout == o.stderr {
		return o.stderr.Dropped()
	}
	return o.stdout.Dropped() + o.stderr.Dropped()
}

// copyHandlerOutput copies the handler's output to the log until all processes have
// closed the pipe.
func (o *logOutput) copyHandlerOutput(stream string, from *os.File) {
	to := o.stdout
	if stream == "stderr" {
		to = o.stderr
	}
	var format func(dst, line []byte) []byte
	if o.prefix {
		format = func(dst, line []byte) []byte {
			dst = o.log.appendTime(dst, time.Now())
			dst = append(append(dst, stream...), ": "...)
			return append(append(dst, line...), '\n')
		}
	}
	if err := process.CopyLines(o.lineWriter(stream, to), from, o.maxLine, format); err != nil {
		o.log.errorf("read the handler's %s: %v", stream, err)
	}
}

// lineWriter returns the writer for whole lines of the handler's stream.
func (o *logOutput) lineWriter(stream string, to io.Writer) io.Writer {
	if o.log.json == nil {
		return to
	}
	// The level of the handler's lines is unknown.
	withoutLevel := func(_ []string, a slog.Attr) slog.Attr {
		if a.Key == slog.LevelKey {
			return slog.Attr{}
		}
		return a
	}
	return jsonLineWriter{to, slog.New(slog.NewJSONHandler(to, &slog.HandlerOptions{ReplaceAttr: withoutLevel})).With("stream", stream)}
}

// jsonLineWriter writes lines that are JSON objects unchanged, and others as the message of an object.
type jsonLineWriter struct {
	out  io.Writer
	wrap *slog.Logger // writes to out
}

func (j jsonLineWriter) Write(p []byte) (int, error) {
	for line := range bytes.Lines(p) {
		text := bytes.TrimSuffix(bytes.TrimSuffix(line, []byte("\n")), []byte("\r"))
		if !isJSONObject(text) {
			j.wrap.Info(string(text))
			continue
		}
		if line[len(line)-1] != '\n' {
			line = append(line[:len(line):len(line)], '\n')
		}
		if _, err := j.out.Write(line); err != nil {
			return 0, err
		}
	}
	return len(p), nil
}

// isJSONObject is false for other JSON values such as 42, which log collectors do not accept as records.
func isJSONObject(text []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(text, " \t"), []byte("{")) && json.Valid(text) && utf8.Valid(text)
}
