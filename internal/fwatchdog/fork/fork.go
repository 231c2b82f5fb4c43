// Package fork starts a process for each request. The request body is its standard
// input, its standard output is the response, and the environment contains the request
// headers as in CGI.
//
// The process leads its own process group. The response ends when it has exited and its
// output is at EOF, so that filters such as tee and gzip can finish. Only background
// processes that are idle do not count. They then get SIGTERM, and SIGKILL after a grace
// period, as the whole group does if the call fails. Other background processes go on; see jobs.go.
package fork

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/mask"
	"github.com/weir-run/weir/internal/fwatchdog/pause"
	"github.com/weir-run/weir/internal/host/process"
	"github.com/weir-run/weir/internal/http/requestbody"
)

var (
	// ErrNotStarted means that the process could not be started.
	ErrNotStarted = errors.New("handler not started")
	// ErrResponseTooLarge means that the output exceeds Handler.MaxBuffered or the free memory.
	ErrResponseTooLarge = errors.New("response exceeds the buffer limit")
	// ErrInterrupted means that Reaper.Terminate has stopped the process.
	ErrInterrupted = errors.New("shutting down; the handler was stopped")
	// ErrOutOfMemory means that Handler.Turns has killed the process.
	ErrOutOfMemory = errors.New("out of memory: this request was ended so that the others can finish; raise the memory limit, or lower max_inflight")
)

// ExitError reports a process that failed. Its text is that of os/exec:
// "exit status 3", "signal: killed".
type ExitError struct {
	Text string
	// Code is the exit code, or 128+n for signal n.
	Code int
	// Output is what the process wrote, if the error response contains it; otherwise nil.
	Output []byte
	// LongOutput replaces Output if that is too long to copy. The caller of Serve must close it.
	LongOutput *requestbody.Buffer
}

func (e *ExitError) Error() string { return e.Text }

// Response is the ResponseWriter of a request, which also learns what the processes of the request do.
type Response interface {
	http.ResponseWriter
	// RecordProgress is called when the process has written output that is buffered or dropped.
	RecordProgress()
	// SilenceExceeded returns a channel that is closed when the request has made no progress for too long. It may be nil.
	SilenceExceeded() <-chan struct{}
	// SetPaused is called at the start and the end of each pause, and returns the deadline that applies from then on.
	SetPaused(paused bool) time.Time
	// HoldSlotUntil is called if Serve returns while processes still run. done is closed when they have exited.
	HoldSlotUntil(done <-chan struct{})
	// AsyncStderr returns where a copy of standard error goes. It is nil unless the request is an asynchronous call.
	AsyncStderr() io.Writer
}

// Mode is how the request body and the response are transferred.
type Mode int

const (
	// Streaming forwards both while they arrive.
	Streaming Mode = iota
	// Serializing reads the whole body before it starts the process, and the whole
	// output before it sends the response.
	Serializing
	// Classic is Serializing with the log lines and responses of OpenFaaS's
	// classic-watchdog.
	Classic
)

// Handler starts a process for each request. Its fields must not change after the first
// call of Serve.
type Handler struct {
	Mode Mode
	// Reaper starts the processes. The caller closes it.
	Reaper *process.Reaper
	// Command is the program and its arguments.
	Command []string
	// Environ is the environment of each process, in the format of os.Environ.
	Environ []string
	// CGIHeaders adds the request headers to the environment; see environ.go.
	CGIHeaders bool
	// CGI means that the output begins with a header block (head.go), and that the process gets CGI's variables.
	CGI bool
	// ContentType of responses. If empty, Classic uses that of the request, and the
	// other modes let the server detect it.
	ContentType string
	// MaxBuffered limits the request body and the output, each, in the modes that
	// buffer them. MaxBody limits a body that is streamed. Both are in bytes; 0 means
	// no limit.
	MaxBuffered int64
	MaxBody     int64
	// Memory holds the buffered bodies.
	Memory requestbody.Allocator
	// KillGrace is the time between SIGTERM and SIGKILL.
	KillGrace time.Duration
	// Turns, if set, may pause the processes.
	Turns *pause.Scheduler
	// ErrorLog, if set, gets the lines about failures instead of Log.
	ErrorLog io.Writer
	// Logf, if set, logs warnings.
	Logf func(format string, args ...any)
	// OnWork, if set, is called when background jobs begin or cease to run, or scripts whose client has left.
	OnWork func(jobs, abandoned bool)

	// Stderr receives the standard error of the processes, one Write per line; nil
	// drops it.
	Stderr io.Writer
	// Examine, if set, is called once for each process that runs for inspectProcessDelay, or that is
	// about to be killed because of its deadline or a disconnected client.
	Examine func(pid int)
	// Refuse, if set, is called every RefuseInterval while a process runs. An error ends the call.
	Refuse         func(pid int) error
	RefuseInterval time.Duration
	// PrefixLogs writes the date, the time and "stderr: " before each line.
	PrefixLogs bool
	// LogBufferSize is the maximum length of a line in bytes; longer lines are split.
	// 0 or less means no limit.
	LogBufferSize int

	// The following fields are only used by Classic.

	// Log receives the log lines of each request; nil drops them.
	Log io.Writer
	// Debug receives the output of WriteDebug and DebugHeaders; nil means Log.
	Debug io.Writer
	// CombineOutput writes standard error into the response.
	CombineOutput bool
	// WriteDebug prints responses and errors, DebugHeaders the headers of the request
	// and the response.
	WriteDebug   bool
	DebugHeaders bool
	// MarshalRequest changes the input to {"header":{…},"body":{"raw":BASE64}}.
	MarshalRequest bool

	quietTime      time.Duration // 0 means defaultOutputIdleTimeout
	holdTime       time.Duration // 0 means defaultFirstOutputDelay
	unattendedTime time.Duration // 0 means defaultMaxUnattendedTime
	work           workCount
	once           sync.Once
	baseEnv        []string // variables in Environ that a request cannot replace
	headerEnv      []string // Http_… in Environ: a request header replaces them
	logger         *log.Logger
	failures       *log.Logger
}

func (h *Handler) init() {
	h.baseEnv, h.headerEnv = splitEnviron(h.Environ)
	out := h.Log
	if out == nil {
		out = io.Discard
	}
	h.logger = log.New(out, "", log.LstdFlags)
	h.failures = h.logger
	if h.ErrorLog != nil {
		h.failures = log.New(h.ErrorLog, "", log.LstdFlags)
	}
	if h.Debug == nil {
		h.Debug = out
	}
}

func (h *Handler) logf(format string, args ...any) {
	if h.Logf != nil {
		h.Logf(format, args...)
	}
}

// Serve starts a process for r and writes its output to w. The process is stopped at the
// deadline, unless that is zero; disconnect.go says what happens when the client leaves. When Serve
// returns, its group has exited except for jobs, or w.HoldSlotUntil was called.
//
// The error is context.DeadlineExceeded, context.Canceled, ErrInterrupted, ErrOutOfMemory, an *ExitError, a
// *requestbody.Error, or wraps ErrNotStarted, ErrResponseTooLarge or ErrBadCGIHeader. If Serve has
// already written to w, the response is incomplete, and the caller must abort it.
func (h *Handler) Serve(w Response, r *http.Request, deadline time.Time) error {
	h.once.Do(h.init)
	switch h.Mode {
	case Serializing:
		return h.serveSerializing(w, r, deadline)
	case Classic:
		return h.serveClassic(w, r, deadline)
	default:
		return h.serveStreaming(w, r, deadline)
	}
}

// serveStreaming forwards the body and the output while they arrive.
func (h *Handler) serveStreaming(w Response, r *http.Request, deadline time.Time) error {
	c := newCall(h, w, r)
	if h.CGI && r.ContentLength < 0 { // programs such as php-cgi read nothing without CONTENT_LENGTH
		body, err := h.readBody(w, r, deadline)
		if err != nil {
			return err
		}
		defer body.Close()
		c.setInput(body)
	} else if hasBody(r) {
		c.body = r.Body
	}
	if err := c.start(deadline, h.stderrTarget()); err != nil {
		return err
	}
	return c.streamOutput()
}

// serveSerializing sends the output of a process that has succeeded.
func (h *Handler) serveSerializing(w Response, r *http.Request, deadline time.Time) error {
	started := time.Now()
	body, err := h.readBody(w, r, deadline)
	if err != nil {
		return err
	}
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	out := h.Memory.NewBuffer(buf[:])
	defer out.Close()
	head, err := h.runProcess(w, r, deadline, body, out, h.stderrTarget())
	if err != nil {
		return err
	}
	return respond(w, r, head, out, started)
}

// serveClassic is serialize with the methods, the log and the headers of classic-watchdog.
func (h *Handler) serveClassic(w Response, r *http.Request, deadline time.Time) error {
	started := time.Now()
	switch r.Method {
	case http.MethodGet, http.MethodPost, http.MethodPut, http.MethodPatch, http.MethodDelete:
	default:
		w.Header()["Allow"] = []string{"GET, POST, PUT, PATCH, DELETE"}
		w.WriteHeader(http.StatusMethodNotAllowed)
		return nil
	}
	if h.DebugHeaders {
		h.printHeaders("in", r.Header)
	}
	h.logger.Println("Forking fprocess.")
	if h.WriteDebug && h.CGIHeaders {
		h.logger.Println("Query ", mask.Secrets("?" + r.URL.RawQuery)[1:])
		h.logger.Println("Path ", mask.Secrets(r.URL.Path))
	}
	input, err := h.readBody(w, r, deadline)
	if err != nil {
		if h.WriteDebug {
			h.failures.Printf("Error=%s, ReadLen=0", err)
		}
		return err
	}
	stderr := h.stderrTarget()
	if h.CombineOutput && !h.CGI {
		stderr = stderrToResponse
	}
	buf := buffers.Get().(*buffer)
	defer buffers.Put(buf)
	out := h.Memory.NewBuffer(buf[:])
	head, err := h.runProcess(w, r, deadline, input, out, stderr)
	if err != nil {
		return h.reportClassicError(err, out)
	}
	defer out.Close()
	if h.WriteDebug {
		h.printOutput(out, func(piece []byte) { _, _ = h.Debug.Write(piece) })
	}
	if requested := r.Header.Get("Content-Type"); requested != "" && head.header["Content-Type"] == nil {
		head.header["Content-Type"] = []string{requested}
	}
	err = respond(w, r, head, out, started)
	if h.DebugHeaders {
		h.printHeaders("out", w.Header())
	}
	wrote := ""
	if !h.WriteDebug {
		wrote = fmt.Sprintf("Wrote %d Bytes - ", out.Size())
	}
	h.logger.Printf("%sDuration: %fs", wrote, time.Since(started).Seconds())
	return err
}

func (h *Handler) marshalsRequest() bool { return h.Mode == Classic && h.MarshalRequest }

// marshalRequest writes the JSON piece by piece, so that the body is never in memory twice.
func marshalRequest(to io.Writer, header http.Header, body *requestbody.Buffer) error {
	w := bufio.NewWriter(to) // keeps the first error
	fields, _ := json.Marshal(header)
	fmt.Fprintf(w, `{"header":%s,"body":{"raw":"`, fields)
	encoder := base64.NewEncoder(base64.StdEncoding, w)
	_, _ = body.WriteTo(encoder)
	_ = encoder.Close()
	_, _ = w.WriteString(`"}}`)
	return w.Flush()
}

// printOutput passes out to write, in pieces if it is long. These end with a line if possible.
func (h *Handler) printOutput(out *requestbody.Buffer, write func(piece []byte)) {
	if content, ok := out.HeapContent(); ok {
		write(content)
		return
	}
	for src := bufio.NewReaderSize(out.Peek(), len(buffer{})); ; {
		piece, _ := src.Peek(src.Size())
		if len(piece) == 0 {
			return
		}
		if end := bytes.LastIndexByte(piece, '\n'); end >= 0 {
			piece = piece[:end+1]
		}
		h.Memory.GCIfMemoryLow()
		write(piece)
		_, _ = src.Discard(len(piece))
	}
}

// reportClassicError logs an error. It adds the output to an ExitError, or closes it.
func (h *Handler) reportClassicError(err error, out *requestbody.Buffer) error {
	if errors.Is(err, context.DeadlineExceeded) {
		h.failures.Printf("Killing process: %s", strings.Join(mask.Command(h.Command), " "))
	}
	if errors.Is(err, ErrBadCGIHeader) {
		h.failures.Print(err)
	}
	if h.WriteDebug {
		h.failures.Printf("Success=false, Error=%s", err)
		h.printOutput(out, func(piece []byte) { h.logger.Printf("Out=%s", piece) })
	}
	if exit, ok := errors.AsType[*ExitError](err); ok {
		out.DetachInitialSpace() // its first part is reused
		if content, ok := out.HeapContent(); ok {
			exit.Output = content
		} else {
			exit.LongOutput = out
		}
	} else {
		_ = out.Close()
	}
	return err
}

func (h *Handler) printHeaders(direction string, header http.Header) {
	names := make([]string, 0, len(header))
	for name := range header {
		names = append(names, name)
	}
	slices.Sort(names)
	var b bytes.Buffer
	for _, name := range names {
		fmt.Fprintf(&b, "[%s] %s=%s\n", direction, name, header[name])
	}
	_, _ = h.Debug.Write(b.Bytes())
}

// servesEventStream reports whether responses are event streams, which may end at any time.
func (h *Handler) servesEventStream() bool {
	return h.Mode == Streaming && strings.HasPrefix(strings.ToLower(h.ContentType), "text/event-stream")
}

// runProcess runs a process and closes input. out has its output even if an error is returned.
func (h *Handler) runProcess(w Response, r *http.Request, deadline time.Time, input, out *requestbody.Buffer, stderr stderrTarget) (responseHead, error) {
	defer input.Close()
	c := newCall(h, w, r)
	c.setInput(input)
	if err := c.start(deadline, stderr); err != nil {
		return responseHead{}, err
	}
	c.readOutput(out, h.MaxBuffered)
	err := c.finish()
	var start []byte
	if h.CGI {
		start, _ = io.ReadAll(io.LimitReader(out.Peek(), maxCGIHeaderSize))
	}
	head, headErr := h.parseHead(start)
	if _, exited := errors.AsType[*ExitError](err); exited && headErr != nil && !errors.Is(headErr, errNoCGIHeader) {
		return head, headErr
	}
	return head, cmp.Or(head.filterExitError(err), headErr)
}

// readBody reads the whole body. The deadline also applies to a slow client.
func (h *Handler) readBody(w http.ResponseWriter, r *http.Request, deadline time.Time) (*requestbody.Buffer, error) {
	body := h.Memory.NewBuffer(nil)
	if !hasBody(r) {
		return body, nil
	}
	control := http.NewResponseController(w)
	if !deadline.IsZero() {
		timer := time.AfterFunc(time.Until(deadline), func() { _ = control.SetReadDeadline(expiredDeadline) })
		defer timer.Stop()
	}
	err := body.ReadRequest(r, h.MaxBuffered)
	if err == nil {
		return body, nil
	}
	_ = body.Close()
	if !deadline.IsZero() && !time.Now().Before(deadline) {
		return nil, context.DeadlineExceeded
	}
	return nil, err
}

func hasBody(r *http.Request) bool { return r.Body != nil && r.Body != http.NoBody }

// respond sends a buffered response.
func respond(w http.ResponseWriter, r *http.Request, h responseHead, out *requestbody.Buffer, started time.Time) error {
	length := out.Size() - int64(h.size)
	if h.size > 0 {
		_, _ = io.CopyN(io.Discard, out, int64(h.size))
	}
	if h.hasBody() && (h.size == 0 || r.Method != http.MethodHead) { // a CGI program omits the body for HEAD
		h.header["Content-Length"] = []string{strconv.FormatInt(length, 10)}
	}
	h.header[contract.HeaderDuration] = []string{strconv.FormatFloat(time.Since(started).Seconds(), 'f', 6, 64)}
	h.send(w)
	if _, err := out.WriteTo(h.bodyWriter(w)); err != nil {
		return translateWriteError(err)
	}
	return nil
}

// translateWriteError translates an error of writing to the client.
func translateWriteError(err error) error {
	var timeout interface{ Timeout() bool }
	if errors.As(err, &timeout) && timeout.Timeout() {
		return context.DeadlineExceeded
	}
	return context.Canceled
}

func wrapStartError(err error) error {
	if errors.Is(err, syscall.E2BIG) {
		return fmt.Errorf("%w: the request headers are too large for the environment of a process: %w", ErrNotStarted, err)
	}
	return fmt.Errorf("%w: %w", ErrNotStarted, err)
}
