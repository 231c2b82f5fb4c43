package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/test/support/programtest"
)

// server is a process that is measured.
type server struct {
	name, addr string
	metrics    string // address of /metrics, if any
	cmd        *exec.Cmd
	log        string // file with the output, if it does not go to out
	cancel     context.CancelFunc
	ended      <-chan struct{}
	out        *programtest.Log
}

// Starting and stopping a server normally take milliseconds. Tomcat needs seconds.
const (
	startTimeout = time.Minute
	stopTimeout  = 5 * time.Second
)

// startServer starts argv and waits until a GET of addr has a status below 500. The output goes to
// a pipe that is read, as with a container runtime, or to /dev/null if quiet.
func startServer(ctx context.Context, name, addr string, quiet bool, env []string, argv ...string) (*server, error) {
	s, err := spawnServer(ctx, name, addr, quiet, env, argv...)
	if err != nil {
		return nil, err
	}
	return s.await(ctx, "/", isNoServerError)
}

// spawnServer is startServer without the wait, and so without a request.
func spawnServer(ctx context.Context, name, addr string, quiet bool, env []string, argv ...string) (s *server, err error) {
	s = &server{name: name, addr: addr}
	ctx, s.cancel = context.WithCancel(ctx)
	if quiet {
		argv = appendingTo(os.DevNull, argv)
	}
	s.cmd = exec.CommandContext(ctx, argv[0], argv[1:]...)
	s.cmd.Env = append([]string{"PATH=" + os.Getenv("PATH"), "HOME=/nonexistent"}, env...)
	s.cmd.Cancel = func() error { return s.cmd.Process.Signal(syscall.SIGTERM) }
	s.cmd.WaitDelay = stopTimeout
	// In its own process group, the server does not get SIGINT from the terminal. Only
	// bench gets it, and stops the servers.
	s.out, s.ended, err = programtest.Spawn(s.cmd)
	if err != nil {
		s.cancel()
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	go func() { <-s.ended; s.cancel() }()
	return s, nil
}

// appendingTo returns a command line that runs argv with its output in a file.
func appendingTo(file string, argv []string) []string {
	return append([]string{"/bin/sh", "-c", `exec "$@" >>"$0" 2>&1`, file}, argv...)
}

// await returns s once a GET of path has a good status. Otherwise, it stops s.
func (s *server) await(ctx context.Context, path string, good func(status int) bool) (*server, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() { <-s.ended; cancel() }()
	if err := waitForStatus(ctx, s.addr, path, good); err != nil {
		s.stop()
		return nil, fmt.Errorf("%s did not become ready (%v): %w\n%s", s.name, s.cmd.ProcessState, err, s.output())
	}
	return s, nil
}

func (s *server) output() string { return programtest.Clip(s.out.String()) }

func (s *server) pid() int { return s.cmd.Process.Pid }

// stop ends the process and waits for it.
func (s *server) stop() {
	s.cancel()
	<-s.ended
	_ = unix.Kill(-s.pid(), unix.SIGKILL) // remaining processes of its group
}

// kill ends the process without a shutdown, like a crash.
func (s *server) kill() {
	_ = unix.Kill(s.pid(), unix.SIGKILL)
	s.stop()
}

// freeAddr returns a loopback address with a free port.
func freeAddr() (string, error) {
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return "", err
	}
	defer l.Close()
	if _, taken := takenAddrs.LoadOrStore(l.Addr().String(), true); taken {
		return freeAddr()
	}
	return l.Addr().String(), nil
}

// takenAddrs contains the results of freeAddr, on which a server may be about to listen.
var takenAddrs sync.Map

// get sends a request on a new connection.
func get(addr, path string) (response, error) {
	conn, err := net.DialTimeout("tcp4", addr, time.Second)
	if err != nil {
		return response{}, err
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(2 * time.Second))
	if _, err := conn.Write(request("GET", path, "")); err != nil {
		return response{}, err
	}
	buf := make([]byte, maxResponse)
	for n := 0; ; {
		m, err := conn.Read(buf[n:])
		n += m
		if resp, invalid := parseResponse(buf[:n]); invalid != errIncomplete {
			return resp, invalid
		}
		if err != nil {
			return response{}, err
		}
	}
}

func isNoServerError(status int) bool { return status < 500 }

func isOK(status int) bool { return status == http.StatusOK }

func waitForStatus(ctx context.Context, addr, path string, good func(status int) bool) error {
	return eventually(ctx, func() error {
		resp, err := get(addr, path)
		if err == nil && !good(resp.status) {
			err = fmt.Errorf("GET %s: status %d", path, resp.status)
		}
		return err
	})
}

// eventually calls check until it returns nil, but at most for startTimeout.
func eventually(ctx context.Context, check func() error) error {
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	return programtest.PollContext(ctx, check)
}

var errNoMetric = errors.New("no such metric")

// metric returns the sum of all samples of a metric. With labels in its name, it is one series.
func (s *server) metric(name string) (float64, error) {
	resp, err := (&http.Client{Timeout: startTimeout}).Get("http://" + s.metrics + "/metrics")
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err
	}
	sum, err := sumMetric(string(text), name)
	if err != nil {
		err = fmt.Errorf("metrics of %s: %s: %w", s.name, name, err)
	}
	return sum, err
}

func sumMetric(text, name string) (sum float64, err error) {
	err = errNoMetric
	for line := range strings.Lines(text) {
		rest, ok := strings.CutPrefix(line, name)
		if !ok || rest[0] != '{' && rest[0] != ' ' {
			continue
		}
		value, invalid := strconv.ParseFloat(strings.TrimSpace(rest[strings.LastIndexByte(rest, ' '):]), 64)
		if invalid != nil {
			return 0, invalid
		}
		sum, err = sum+value, nil
	}
	return sum, err
}

// memoryUsage is the memory of weir in bytes.
type memoryUsage struct{ heap, stack, resident float64 }

func memoryOf(weir *server) (u memoryUsage, err error) {
	for name, to := range map[string]*float64{
		"go_memstats_heap_inuse_bytes": &u.heap, "go_memstats_stack_inuse_bytes": &u.stack, "process_resident_memory_bytes": &u.resident,
	} {
		*to, err = weir.metric(name)
		if err != nil {
			return memoryUsage{}, err
		}
	}
	return u, nil
}

// pids returns the processes whose CPU time counts.
func (s *server) pids() []int { return []int{s.pid()} }

// processCPU returns the user and system time of all processes pids without their children,
// with nanosecond resolution.
func processCPU(pids ...int) (sum time.Duration, err error) {
	for _, pid := range pids {
		var t unix.Timespec
		// The id of the CPU clock of a process, as in clock_getcpuclockid(3).
		if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil {
			return 0, fmt.Errorf("CPU clock of process %d: %w", pid, err)
		}
		sum += time.Duration(t.Nano())
	}
	return sum, nil
}

// memory returns a field of /proc/PID/status, such as VmRSS or VmHWM, in bytes.
func (s *server) memory(field string) (int64, error) { return processMemory(s.pid(), field) }

func processMemory(pid int, field string) (int64, error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	_, rest, ok := strings.Cut(string(text), field+":")
	if !ok {
		return 0, fmt.Errorf("no %s of process %d", field, pid)
	}
	fields := strings.Fields(rest)
	kib, err := strconv.ParseInt(fields[0], 10, 64)
	return kib << 10, err
}

// group starts servers and stops all of them.
type group struct {
	servers []*server
	err     error
}

func (g *group) add(s *server, err error) *server {
	if err != nil {
		g.err = err
		return &server{}
	}
	g.servers = append(g.servers, s)
	return s
}

func (g *group) stop() {
	for _, s := range g.servers {
		s.stop()
	}
}
