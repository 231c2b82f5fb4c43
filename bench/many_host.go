package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/internal/base/wait"
)

// hostTimeout limits a request, a reload and a stop. It is longer than weir's own timeouts.
const hostTimeout = 5 * time.Minute

// appHost is weir up with its apps in a memory cgroup.
type appHost struct {
	apps  []app
	limit int64  // bytes
	sleep string // one of sleepModes
	idle  time.Duration

	weir    *server
	cgroup  *cgroup.Group
	client  *http.Client
	dir     string
	release int // of the stack file
}

// start starts weir. After a success, the caller must call close.
func (h *appHost) start(ctx context.Context, s settings) (err error) {
	h.client = &http.Client{Timeout: hostTimeout, Transport: &http.Transport{DisableKeepAlives: true}}
	h.dir, err = os.MkdirTemp(s.dir, "many")
	if err != nil {
		return err
	}
	weir, noWeir := filepath.Abs(s.weir)
	watchdog, noWatchdog := filepath.Abs(s.fwatchdog)
	addr, noAddr := freeAddr()
	if err := errors.Join(noWeir, noWatchdog, noAddr, h.writeNextRelease()); err != nil {
		return err
	}
	h.cgroup, err = cgroup.New(cgroup.Limits{Memory: h.limit})
	if err != nil {
		return err
	}
	env := []string{
		"HOME=" + h.dir, "TMPDIR=" + h.dir, "WEIR_FWATCHDOG=" + watchdog,
		"WEIR_LISTEN=" + addr, "WEIR_METRICS_LISTEN=127.0.0.1:0", "WEIR_BASIC_AUTH_PASSWORD=" + password,
	}
	h.weir, err = spawnServer(ctx, weirName, addr, false, env, h.cgroup.Argv("env", "-C", h.dir, weir, "up", "--verbose")...)
	if err == nil {
		_, err = h.weir.await(ctx, "/healthz", isOK)
	}
	if err != nil {
		return errors.Join(err, h.cgroup.Close())
	}
	return nil
}

// close kills what still runs. If failure is not nil, it keeps weir's log in the directory logs, or in the
// temporary one, and returns failure with the file's name.
func (h *appHost) close(failure error, logs string) error {
	failure = errors.Join(failure, h.cgroup.Close())
	<-h.weir.ended
	if failure == nil {
		return nil
	}
	file, err := os.CreateTemp(logs, "weir-many-"+h.sleep+"-*.log")
	if err != nil {
		return errors.Join(failure, err)
	}
	_, err = file.WriteString(h.weir.out.String())
	return errors.Join(fmt.Errorf("with %s (weir's log is %s): %w", h.sleep, file.Name(), failure), err, file.Close())
}

// writeNextRelease writes a stack file in which a variable of every app has changed.
func (h *appHost) writeNextRelease() error {
	h.release++
	functions := map[string]any{}
	for _, a := range h.apps {
		functions[a.name] = map[string]any{
			"fprocess":    a.command,
			"environment": map[string]string{"mode": "http", "handler_sleep": h.sleep, "APP": a.name, "RELEASE": strconv.Itoa(h.release)},
			"annotations": map[string]string{"weir/max": "1", "weir/zero": "true", "weir/zero-after": h.idle.String()},
		}
	}
	text, err := json.Marshal(map[string]any{"functions": functions})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(h.dir, "stack.yaml"), text, 0o644)
}

// reload changes all apps, and waits until their old processes have ended.
func (h *appHost) reload(ctx context.Context) error {
	old, err := h.cgroup.Processes()
	if err := errors.Join(err, h.writeNextRelease()); err != nil {
		return err
	}
	return h.awaitEnd(ctx, func(pid int) bool { return pid != h.weir.pid() && slices.Contains(old, pid) })
}

// stop stops weir, and waits until all processes have ended.
func (h *appHost) stop(ctx context.Context) error {
	if err := h.weir.cmd.Process.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	if err := h.awaitEnd(ctx, func(int) bool { return true }); err != nil {
		return err
	}
	<-h.weir.ended
	if state := h.weir.cmd.ProcessState; !state.Success() {
		return fmt.Errorf("weir has ended with %v", state)
	}
	return nil
}

func (h *appHost) awaitEnd(ctx context.Context, mustEnd func(pid int) bool) error {
	ctx, cancel := context.WithTimeout(ctx, hostTimeout)
	defer cancel()
	for {
		pids, err := h.cgroup.Processes()
		i := slices.IndexFunc(pids, mustEnd)
		if i < 0 {
			return err
		}
		if err := wait.Sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("process %d still runs: %w", pids[i], err)
		}
	}
}

func (h *appHost) hasKills() bool {
	kills, _ := h.cgroup.OOMKills()
	return kills > 0
}

// sleeps reports whether an app sleeps in the way of h.sleep.
func (h *appHost) sleeps(a app) (bool, error) {
	req, err := http.NewRequest(http.MethodGet, "http://"+h.weir.addr+functionPath+a.name, nil)
	if err != nil {
		return false, err
	}
	req.SetBasicAuth("admin", password)
	resp, err := h.client.Do(req)
	if err != nil {
		return false, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return false, fmt.Errorf("the state of %s: status %d", a.name, resp.StatusCode)
	}
	var state struct {
		Pods        []struct{}
		Hibernation struct{ Replicas int }
	}
	err = json.NewDecoder(resp.Body).Decode(&state)
	if h.sleep == "hibernate" {
		return state.Hibernation.Replicas > 0, err
	}
	return len(state.Pods) == 0, err
}

// sleepers counts the apps for which sleeps is true.
func (h *appHost) sleepers() (n int, err error) {
	for _, a := range h.apps {
		sleeps, err := h.sleeps(a)
		if err != nil {
			return 0, err
		}
		if sleeps {
			n++
		}
	}
	return n, nil
}

// cpuShare returns the percentage of a core that all processes use during a time.
func (h *appHost) cpuShare(ctx context.Context, during time.Duration) (float64, error) {
	pids, unlisted := h.cgroup.Processes()
	began := time.Now()
	before, unread := processCPU(pids...)
	if err := errors.Join(unlisted, unread, wait.Sleep(ctx, during)); err != nil {
		return 0, err
	}
	after, err := processCPU(pids...)
	return 100 * (after - before).Seconds() / time.Since(began).Seconds(), err
}
