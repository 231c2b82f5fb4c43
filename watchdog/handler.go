package watchdog

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	psprocess "github.com/shirou/gopsutil/v3/process"

	"github.com/weir-run/weir/health"
	"github.com/weir-run/weir/internal/fork"
	"github.com/weir-run/weir/internal/process"
	"github.com/weir-run/weir/internal/proxy"
	"github.com/weir-run/weir/internal/wait"
	"github.com/weir-run/weir/limiter"
)

// runner passes an admitted request to the handler. exec and write are deadlines; zero
// means no deadline. Only exec applies to event streams. The errors are those of the
// packages fork and proxy.
type runner func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error

// newRunner returns the runner of the configured mode.
func (w *Watchdog) newRunner() (runner, error) {
	switch w.cfg.Mode {
	case ModeHTTP:
		p, err := proxy.New(w.cfg.UpstreamURL)
		if err != nil {
			return nil, err
		}
		p.BufferBody, p.MaxBody = w.cfg.BufferHTTP, w.cfg.MaxBody
		if p.BufferBody {
			p.MaxBody = w.maxBuffered()
		}
		w.proxy = p
		w.startup = newStartupGate(max(w.cfg.MaxInflight, minStartupWaiters), w.resources)
		w.resources.startup = w.startup
		return w.startup.wrap(p.Serve), nil
	case ModeStreaming, ModeSerializing, ModeClassic:
		return w.forkRunner(), nil
	case ModeStatic:
		if _, err := os.Stat(w.cfg.StaticPath); err != nil {
			w.log.printf("static_path: %v: all requests get a 404 response until it exists", err)
		}
		return static(w.cfg.StaticPath, w.cfg.StaticListing), nil
	case ModeInproc:
		if w.cfg.Handler == nil {
			return nil, errors.New("mode inproc: Config.Handler is nil")
		}
		return inproc(w.cfg.Handler), nil
	}
	return nil, fmt.Errorf("unknown mode %q", w.cfg.Mode)
}

// maxBuffered is the maximum size of a body that is buffered in memory.
func (w *Watchdog) maxBuffered() int64 {
	if w.cfg.MaxBody > 0 {
		return w.cfg.MaxBody
	}
	return DefaultBufferedBody
}

func (w *Watchdog) forkRunner() runner {
	h := &fork.Handler{
		Mode:           map[Mode]fork.Mode{ModeStreaming: fork.Streaming, ModeSerializing: fork.Serializing, ModeClassic: fork.Classic}[w.cfg.Mode],
		Reaper:         w.reaper,
		Command:        w.cfg.Command,
		Environ:        w.cfg.Environ,
		ContentType:    w.cfg.ContentType,
		CGIHeaders:     w.cfg.CGIHeaders,
		MaxBuffered:    w.maxBuffered(),
		MaxBody:        w.cfg.MaxBody,
		Stderr:         w.stderr,
		PrefixLogs:     w.cfg.PrefixLogs,
		LogBufferSize:  w.cfg.LogBufferSize,
		Log:            w.log.timestamped(),
		Debug:          w.stdout,
		CombineOutput:  w.cfg.CombineOutput,
		WriteDebug:     w.cfg.WriteDebug,
		DebugHeaders:   w.cfg.DebugHeaders,
		MarshalRequest: w.cfg.MarshalRequest,
		Examine:        w.modeHint(),
	}
	eventStream := strings.HasPrefix(strings.ToLower(w.cfg.ContentType), "text/event-stream")
	return func(rw http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		if eventStream {
			_ = http.NewResponseController(rw).SetWriteDeadline(exec)
			return h.Serve(rw, r, exec)
		}
		return h.Serve(rw, r, earlier(exec, write))
	}
}

// Mode inproc.

// inproc calls a handler of this program. Its context expires at the deadline, and the
// client then gets a timeout response immediately. If the handler continues, its output
// is discarded, and the request keeps its slot until the handler returns.
func inproc(h http.Handler) runner {
	return func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		deadline := earlier(exec, write)
		iw := &inprocWriter{w: w, header: http.Header{}}
		if deadline.IsZero() {
			h.ServeHTTP(iw, r)
			iw.finish()
			return nil
		}
		ctx, cancel := context.WithDeadlineCause(r.Context(), deadline, context.DeadlineExceeded)
		defer cancel()
		expire := func() {
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				iw.expire()
			}
		}
		defer iw.detach()
		defer context.AfterFunc(ctx, expire)()
		h.ServeHTTP(iw, r.WithContext(ctx))
		expire() // the handler may return before AfterFunc has started
		return iw.finish()
	}
}

// inprocWriter is the ResponseWriter of an inproc handler. With it, the watchdog can
// respond to a timeout while the handler still runs.
type inprocWriter struct {
	mu       sync.Mutex
	w        http.ResponseWriter
	header   http.Header
	begun    bool // the header was sent
	expired  bool
	detached bool // the connection was hijacked, or the handler has returned
}

func (i *inprocWriter) Header() http.Header { return i.header }

func (i *inprocWriter) WriteHeader(status int) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.writeHeader(status)
}

func (i *inprocWriter) writeHeader(status int) {
	if i.begun || i.expired || i.detached {
		return
	}
	h := i.w.Header()
	for k, v := range i.header {
		h[k] = v
	}
	i.begun = status >= 200 || status == http.StatusSwitchingProtocols
	i.w.WriteHeader(status)
}

func (i *inprocWriter) Write(p []byte) (int, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return 0, http.ErrHandlerTimeout
	}
	i.writeHeader(http.StatusOK)
	return i.w.Write(p)
}

// FlushError is for http.ResponseController, Flush for http.Flusher.
func (i *inprocWriter) FlushError() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return http.ErrHandlerTimeout
	}
	i.writeHeader(http.StatusOK)
	return http.NewResponseController(i.w).Flush()
}

func (i *inprocWriter) Flush() { _ = i.FlushError() }

// Unwrap makes http.ResponseController work.
func (i *inprocWriter) Unwrap() http.ResponseWriter { return i.w }

// Hijack implements http.Hijacker. Upgraded connections have no time limit.
func (i *inprocWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.expired {
		return nil, nil, http.ErrHandlerTimeout
	}
	conn, rw, err := http.NewResponseController(i.w).Hijack()
	i.detached = err == nil
	return conn, rw, err
}

// expire sends the timeout response. If the handler has already begun its response, the
// connection is aborted when the handler writes or returns.
func (i *inprocWriter) expire() {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.detached || i.expired {
		return
	}
	i.expired = true
	if i.begun {
		_ = http.NewResponseController(i.w).SetWriteDeadline(time.Unix(1, 0))
		return
	}
	// net/http reads no further request until the handler returns.
	i.w.Header()["Connection"] = connectionClose
	writeOwnResponse(i.w, http.StatusGatewayTimeout, timeoutMessage)
	_ = http.NewResponseController(i.w).Flush()
}

// detach waits for a running call of expire, and makes later calls do nothing. After a
// panic of the handler, net/http uses the connection itself.
func (i *inprocWriter) detach() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.detached = true
}

// finish completes the response and sets the trailers.
func (i *inprocWriter) finish() error {
	i.mu.Lock()
	defer i.mu.Unlock()
	switch {
	case i.detached:
		return nil
	case i.expired:
		return context.DeadlineExceeded
	}
	i.writeHeader(http.StatusOK)
	h := i.w.Header()
	for k, v := range i.header {
		h[k] = v // only trailers still have an effect
	}
	return nil
}

// Mode http: requests that arrive before the handler listens.

// minStartupWaiters is how many requests may always wait for the handler to start, even
// if max_inflight is lower. A small container can hold this many connections.
const minStartupWaiters = 1000

// errNotListening means that the request was not passed to the handler because
// it does not accept connections yet.
var errNotListening = errors.New("the handler does not accept connections yet")

// startupGate makes requests wait until the handler accepts connections. They hold a
// slot while they wait. The resource guard counts them only after that.
type startupGate struct {
	resources *resources
	opened    atomic.Bool
	failed    atomic.Bool   // the handler will not start
	done      chan struct{} // closed when opened or failed
	once      sync.Once
	max       int64

	leaving sync.Mutex // one request leaves at a time
	waiting atomic.Int64
}

func newStartupGate(maxWaiting int, resources *resources) *startupGate {
	return &startupGate{done: make(chan struct{}), max: int64(maxWaiting), resources: resources}
}

func (g *startupGate) open() {
	g.once.Do(func() {
		g.opened.Store(true)
		close(g.done)
	})
}

// fail lets all requests pass, so that they get the error of the missing handler.
func (g *startupGate) fail() {
	g.failed.Store(true)
	g.open()
}

// wrap returns a runner that waits for the gate and then calls next. A request waits at
// most until its exec deadline. Then its deadlines are extended by the waiting time.
func (g *startupGate) wrap(next runner) runner {
	return func(w http.ResponseWriter, r *http.Request, exec, write time.Time) error {
		if g.opened.Load() {
			return next(w, r, exec, write)
		}
		begin := time.Now()
		if err := g.wait(r.Context(), exec); err != nil {
			return err
		}
		waited := time.Since(begin)
		if !exec.IsZero() {
			exec = exec.Add(waited)
		}
		write = write.Add(waited)
		_ = http.NewResponseController(w).SetWriteDeadline(write.Add(writeGrace))
		return next(w, r, exec, write)
	}
}

func (g *startupGate) wait(ctx context.Context, deadline time.Time) error {
	if g.waiting.Add(1) > g.max {
		g.waiting.Add(-1)
		return fmt.Errorf("%w, and %d requests are waiting for it", errNotListening, g.max)
	}
	waiting := true
	leave := func() {
		if waiting {
			g.waiting.Add(-1)
		}
		waiting = false
	}
	defer leave()
	var timeout <-chan time.Time
	if !deadline.IsZero() {
		timer := time.NewTimer(time.Until(deadline))
		defer timer.Stop()
		timeout = timer.C
	}
	select {
	case <-g.done:
	case <-timeout:
		return fmt.Errorf("%w: exec_timeout exceeded", errNotListening)
	case <-ctx.Done():
		return context.Canceled
	}
	if g.failed.Load() {
		return nil
	}
	// The resource guard determines how many of the waiting requests may start.
	return g.resources.retryWhileMeasuring(ctx, func(maxRunning int) error {
		g.leaving.Lock()
		defer g.leaving.Unlock()
		if g.resources.running() >= maxRunning {
			return limiter.ErrNotAllowed
		}
		leave()
		return nil
	})
}

// Mode http: the handler's process.

// startHandler starts the process of mode http, if there is a command.
func (w *Watchdog) startHandler() error {
	if w.cfg.Mode != ModeHTTP {
		w.health.Set(health.Serving)
		w.afterStart()
		return nil
	}
	if len(w.cfg.Command) == 0 {
		w.log.printf("fprocess is not set: forwarding requests to %s without starting a handler", w.cfg.UpstreamURL)
		return nil
	}
	w.log.printf("Forking: %s, arguments: %q", w.cfg.Command[0], w.cfg.Command[1:])
	childStdin, stdin, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("handler's stdin: %w", err)
	}
	stdout, childStdout, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("handler's stdout: %w", err)
	}
	stderr, childStderr, err := os.Pipe()
	if err != nil {
		return fmt.Errorf("handler's stderr: %w", err)
	}
	spec := process.Spec{
		Path: w.cfg.Command[0], Args: w.cfg.Command[1:], Env: w.cfg.Environ,
		Stdin: childStdin, Stdout: childStdout, Stderr: childStderr,
	}
	if w.ownsProcess() && process.IsControllingTerminal(os.Stdin) {
		spec.Terminal, spec.Stdin = os.Stdin, os.Stdin
	}
	child, err := w.reaper.Start(spec)
	for _, f := range []*os.File{childStdin, childStdout, childStderr} {
		_ = f.Close()
	}
	if err != nil {
		for _, f := range []*os.File{stdin, stdout, stderr} {
			_ = f.Close()
		}
		return err
	}
	w.child = child
	w.childPID.Store(int64(child.Pid()))
	w.stopForwarding = process.Forward(child)
	w.copyOutput("stdout", stdout, w.stdout)
	w.copyOutput("stderr", stderr, w.stderr)
	go func() { // keep the handler's stdin open as long as it runs
		<-child.Done()
		_ = stdin.Close()
	}()
	return nil
}

// afterStart is called when requests can be served.
func (w *Watchdog) afterStart() {
	if w.ownsProcess() {
		releaseStartupMemory()
	}
}

// copyOutput copies the handler's output to the log until all processes have
// closed the pipe.
func (w *Watchdog) copyOutput(stream string, from *os.File, to io.Writer) {
	format := func(dst, line []byte) []byte { return append(append(dst, line...), '\n') }
	if w.cfg.PrefixLogs {
		format = func(dst, line []byte) []byte {
			dst = w.log.appendTime(dst, time.Now())
			dst = append(append(dst, stream...), ": "...)
			return append(append(dst, line...), '\n')
		}
	}
	w.handlerOutput.Add(1)
	go func() {
		defer w.handlerOutput.Done()
		defer from.Close()
		if err := process.CopyLines(to, from, w.cfg.LogBufferSize, format); err != nil {
			w.log.printf("read the handler's %s: %v", stream, err)
		}
	}()
}

const (
	// The interval of connection attempts to a starting handler grows from
	// minProbeInterval to maxProbeInterval. A start of a few milliseconds is detected
	// quickly, and a start of minutes does not cause many attempts.
	minProbeInterval = 2 * time.Millisecond
	maxProbeInterval = 50 * time.Millisecond
	// After startHintDelay, the log says that the handler does not listen, and again each
	// time that the wait has doubled.
	startHintDelay = 5 * time.Second
	// daemonCheckInterval is the interval of checks whether a daemonized handler still
	// runs. It is not a child of this process, which therefore is not notified.
	daemonCheckInterval = time.Second
	// outputTimeout limits the wait for the last output of a stopped handler. A process
	// that has left the handler's process group may keep the pipe open.
	outputTimeout = time.Second
)

// monitorHandler opens the startup gate when the handler accepts connections,
// and sends an error when it exits. It stops when ctx is done.
func (w *Watchdog) monitorHandler(ctx context.Context) <-chan error {
	exit := make(chan error, 1)
	if w.cfg.Mode != ModeHTTP {
		return exit
	}
	go func() {
		err := w.awaitListening(ctx)
		if err == nil {
			w.health.Set(health.Serving)
			w.startup.open()
			w.afterStart()
			err = w.awaitExit(ctx)
		}
		if ctx.Err() == nil {
			exit <- err
		}
	}()
	return exit
}

func (w *Watchdog) awaitListening(ctx context.Context) error {
	start, nextHint := time.Now(), startHintDelay
	for interval := minProbeInterval; ; interval = min(2*interval, maxProbeInterval) {
		err := w.proxy.Probe(ctx)
		if err == nil {
			return nil
		}
		if time.Since(start) >= nextHint && ctx.Err() == nil {
			w.log.printf("not ready after %s: %v (upstream_url=%s)%s", nextHint, err, w.cfg.UpstreamURL, w.upstreamHint())
			nextHint *= 2
		}
		timer := time.NewTimer(interval)
		select {
		case <-ctx.Done():
			timer.Stop()
			return ctx.Err()
		case <-w.childDone():
			timer.Stop()
			if w.child.Status().ExitCode() != 0 || !w.hasDescendants() {
				return w.exitError()
			}
			// The child has started a process in the background, which may still start to
			// listen.
			if err := wait.For(ctx, interval); err != nil {
				return err
			}
		case <-timer.C:
		}
	}
}

// childDone returns nil, which blocks forever, if there is no child.
func (w *Watchdog) childDone() <-chan struct{} {
	if w.child == nil {
		return nil
	}
	return w.child.Done()
}

func (w *Watchdog) exitError() error {
	s := w.child.Status()
	return &ExitError{Code: s.ExitCode(), Text: s.String()}
}

// awaitExit returns when the handler has exited. If the child exits with code 0, but a
// process that it has started accepts connections, that process is the handler.
func (w *Watchdog) awaitExit(ctx context.Context) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-w.childDone():
	}
	w.childPID.Store(0)
	if w.child.Status().ExitCode() != 0 || w.proxy.Probe(ctx) != nil || !w.hasDescendants() {
		return w.exitError()
	}
	w.log.printf("the handler exited with code 0, but a process that it started accepts connections: continuing with that process")
	for w.hasDescendants() {
		if err := wait.For(ctx, daemonCheckInterval); err != nil {
			return err
		}
	}
	return &ExitError{Code: 0, Text: "its background process has exited"}
}

// hasDescendants reports whether a process of the handler still runs: in its process
// group, or as an orphan whose parent is now this process.
func (w *Watchdog) hasDescendants() bool {
	if !errors.Is(w.child.Signal(0), os.ErrProcessDone) {
		return true
	}
	return w.ownsProcess() && len(ownChildren()) > 0
}

// ownChildren returns the running processes whose parent is this process.
func ownChildren() (children []*psprocess.Process) {
	all, _ := psprocess.Processes()
	for _, p := range all {
		if parent, err := p.Ppid(); err == nil && int(parent) == os.Getpid() && !isZombie(p) {
			children = append(children, p)
		}
	}
	return children
}

// maxKillRounds limits how often killOrphans looks for processes: they may fork meanwhile.
const maxKillRounds = 20

// killOrphans kills the processes that the handler has left. If this process is PID 1 of a container,
// the kernel does that.
func (w *Watchdog) killOrphans() {
	if !w.ownsProcess() || os.Getpid() == 1 {
		return
	}
	for range maxKillRounds {
		children := ownChildren()
		if len(children) == 0 {
			return
		}
		for _, p := range children {
			_ = p.Kill()
		}
		time.Sleep(idlePollInterval) // until they are reaped
	}
}

func isZombie(p *psprocess.Process) bool {
	status, err := p.Status()
	return err == nil && len(status) > 0 && strings.EqualFold(status[0], psprocess.Zombie)
}

// stopHandler terminates the child and collects its last output. err is the
// result of Run: after ErrKilled the child is killed immediately.
func (w *Watchdog) stopHandler(err error) {
	if w.child == nil {
		return
	}
	if errors.Is(err, ErrKilled) {
		_ = w.child.Kill()
	} else {
		w.terminateHandler()
	}
	w.awaitGroupExit()
	_ = w.child.Kill() // the rest of its process group
	<-w.child.Done()
	w.stopForwarding()
	copied := make(chan struct{})
	go func() { w.handlerOutput.Wait(); close(copied) }()
	select {
	case <-copied:
	case <-time.After(outputTimeout):
	}
}

// terminateHandler sends SIGTERM once. Many servers abort their work after a second one.
func (w *Watchdog) terminateHandler() {
	if !w.terminated {
		w.terminated = true
		_ = w.child.Signal(syscall.SIGTERM) // fails if the group has exited
	}
}

// awaitGroupExit waits until all processes of the handler's group have exited, at most
// for kill_grace or until Kill is called. It does not wait only for the child, because
// that may be a shell which has started the handler.
func (w *Watchdog) awaitGroupExit() {
	grace := time.NewTimer(w.cfg.KillGrace)
	defer grace.Stop()
	tick := time.NewTicker(idlePollInterval)
	defer tick.Stop()
	for !errors.Is(w.child.Signal(0), os.ErrProcessDone) {
		select {
		case <-tick.C:
		case <-grace.C:
			w.log.printf("the handler still runs %s after SIGTERM (kill_grace): killing it", w.cfg.KillGrace)
			return
		case <-w.kill:
			return
		}
	}
}
