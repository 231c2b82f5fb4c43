package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/wait"
)

// The cases of handler_idle_timeout.

const (
	// maxWakeOverhead is how many milliseconds a wake-up may take longer than the handler's own start.
	maxWakeOverhead = 15
	// maxAsleep is the limit for the resident memory of fwatchdog, the only process of a sleeping container.
	maxAsleep = 11 << 20
	// ownStartPoll is the pause between the connection attempts that measure the handler's own start.
	ownStartPoll = 200 * time.Microsecond
	// settleTime lets fwatchdog release its memory, which the next request then has to map again.
	settleTime = 100 * time.Millisecond
)

// slowStarter is the handler "fixed", after the number of microseconds in the file args[0]. With the
// address PORT, it listens on that variable's port.
func slowStarter(addr string, args []string) error {
	text, err := os.ReadFile(args[0])
	if err != nil {
		return err
	}
	delay, err := strconv.Atoi(string(text))
	if err != nil {
		return err
	}
	time.Sleep(time.Duration(delay) * time.Microsecond)
	if addr == "PORT" {
		addr = "127.0.0.1:" + os.Getenv("PORT")
	}
	return fixedResponse(addr)
}

// sleepWakeUp compares the time of a request to a sleeping handler with the time from the handler's fork to its
// first response without fwatchdog. The delay of the slow handler varies, so that it matches no polling interval.
func sleepWakeUp(ctx context.Context, s settings, r *report) error {
	for _, c := range []struct {
		what  string
		delay time.Duration
		port  string
	}{
		{"fast handler, upstream_url", 0, "upstream_url"},
		{"fast handler on PORT", 0, "PORT"},
		{"slow handler, upstream_url", time.Second, "upstream_url"},
		{"slow handler on a port of its own", time.Second, "own"},
	} {
		own, added, err := measureWakeUps(ctx, s, c.delay, c.port)
		if err != nil {
			return fmt.Errorf("%s: %w", c.what, err)
		}
		r.note(c.what+": its own start, ms", formatMedian(own))
		r.atMost(c.what+": a wake-up takes longer by, ms", added, maxWakeOverhead)
	}
	return nil
}

// measureWakeUps returns the milliseconds of the handler's own start, and those that a wake-up adds, for each round.
func measureWakeUps(ctx context.Context, s settings, delay time.Duration, port string) (own, added []float64, err error) {
	delayFile := s.dir + "/delay"
	setDelay := func(d time.Duration) error {
		return os.WriteFile(delayFile, []byte(strconv.FormatInt(d.Microseconds(), 10)), 0o600)
	}
	addr, err := freeAddr()
	if err != nil {
		return nil, nil, err
	}
	env := []string{"mode=http", "handler_idle_timeout=50ms"}
	switch port {
	case "upstream_url":
		env = append(env, "upstream_url=http://"+addr)
	case "PORT":
		addr = "PORT"
	}
	if err := setDelay(0); err != nil {
		return nil, nil, err
	}
	watchdog, err := s.watchdog(ctx, fwatchdogName, s.fwatchdog, append(env, "fprocess="+strings.Join(s.role("slow-starter", addr, delayFile), " "))...)
	if err != nil {
		return nil, nil, err
	}
	defer watchdog.stop()
	for range s.rounds {
		if err := setDelay(delay + rand.N(delay/10+1)); err != nil {
			return nil, nil, err
		}
		if err := awaitSleep(ctx, watchdog); err != nil {
			return nil, nil, err
		}
		alone, err := ownStart(ctx, s, delayFile)
		if err != nil {
			return nil, nil, err
		}
		if err := wait.Sleep(ctx, settleTime); err != nil {
			return nil, nil, err
		}
		began := time.Now()
		if resp, err := get(watchdog.addr, "/"); err != nil || resp.status != http.StatusOK {
			return nil, nil, fmt.Errorf("request to the sleeping handler: status %d, %v", resp.status, err)
		}
		own, added = append(own, alone.Seconds()*1000), append(added, (time.Since(began)-alone).Seconds()*1000)
	}
	return own, added, nil
}

// ownStart returns the time from the fork of the handler to its first response.
func ownStart(ctx context.Context, s settings, delayFile string) (time.Duration, error) {
	addr, err := freeAddr()
	if err != nil {
		return 0, err
	}
	argv := s.role("slow-starter", addr, delayFile)
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	defer func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // reports the kill
	}()
	for {
		if _, err = get(addr, "/"); err == nil || ctx.Err() != nil || time.Since(began) > startTimeout {
			return time.Since(began), err
		}
		time.Sleep(ownStartPoll)
	}
}

// awaitSleep waits until the handler has been stopped after its last start.
func awaitSleep(ctx context.Context, watchdog *server) error {
	return eventually(ctx, func() error {
		sleeps, err := watchdog.metric(contract.MetricSleeps)
		if err != nil {
			return err
		}
		wakes, err := watchdog.metric(contract.MetricWakes)
		if err == nil && sleeps <= wakes {
			err = errors.New("the handler does not sleep")
		}
		return err
	})
}

const (
	// The heavy load has loadConns busy connections for loadTime, next to loadIdleConns idle ones. Go keeps
	// about 2 KiB for each connection of the peak.
	loadIdleConns = 1000
	loadConns     = 256
	loadTime      = 3 * time.Second
	// The sleeping fwatchdog is probed and scraped monitorRounds times, every monitorInterval. That is four times
	// as often as weir does.
	monitorRounds   = 40
	monitorInterval = 250 * time.Millisecond
)

// sleepMemory measures fwatchdog while the handler sleeps: after one request, after heavy load, and then while
// it is monitored.
func sleepMemory(ctx context.Context, s settings, r *report) error {
	addr, err := freeAddr()
	if err != nil {
		return err
	}
	watchdog, err := s.watchdog(ctx, fwatchdogName, s.fwatchdog, "mode=http", "handler_idle_timeout=500ms",
		"fprocess="+strings.Join(s.role("fixed", addr), " "), "upstream_url=http://"+addr)
	if err != nil {
		return err
	}
	defer watchdog.stop()
	require := func(what string, resident int64) {
		r.addRequirement("resident memory "+what, "≤ 11 MiB", fmt.Sprintf("%.1f MiB", mib(resident)), resident <= maxAsleep)
	}
	measureAsleep := func(what string) error {
		if err := awaitSleep(ctx, watchdog); err != nil {
			return err
		}
		if err := wait.Sleep(ctx, idleTime); err != nil {
			return err
		}
		resident, err := watchdog.memory("VmRSS")
		require(what, resident)
		return err
	}
	if err := measureAsleep("after one request"); err != nil {
		return err
	}
	if err := heavyLoad(ctx, watchdog); err != nil {
		return err
	}
	peak, err := watchdog.memory("VmHWM")
	if err != nil {
		return err
	}
	if err := measureAsleep(fmt.Sprintf("after %d connections, with a peak of %.0f MiB", loadIdleConns+loadConns, mib(peak))); err != nil {
		return err
	}
	var between []float64
	for range monitorRounds {
		if err := waitForStatus(ctx, watchdog.addr, contract.ReadyPath, isOK); err != nil {
			return err
		}
		if asleep, err := watchdog.metric(contract.MetricAsleep); err != nil || asleep != 1 {
			return fmt.Errorf("the handler does not sleep while it is monitored: %v", err)
		}
		if err := wait.Sleep(ctx, monitorInterval); err != nil {
			return err
		}
		resident, err := watchdog.memory("VmRSS")
		if err != nil {
			return err
		}
		between = append(between, float64(resident))
	}
	// A scrape or a garbage collection maps pages of the program file for some milliseconds.
	require("after that, between probes and scrapes (p90)", int64(quantile(between, 0.9)))
	return nil
}

func heavyLoad(ctx context.Context, watchdog *server) error {
	for range loadIdleConns {
		conn, err := net.Dial("tcp", watchdog.addr)
		if err != nil {
			return err
		}
		defer conn.Close()
		if _, err := conn.Write(request("GET", "/", "")); err != nil {
			return err
		}
		if _, err := conn.Read(make([]byte, maxResponse)); err != nil {
			return err
		}
	}
	l := loadGenerator{addr: watchdog.addr, pids: watchdog.pids(), conns: loadConns, request: request("GET", "/", ""), time: loadTime}
	x, err := l.run(ctx)
	if err == nil && (x.succeeded == 0 || x.failed > 0) {
		err = fmt.Errorf("load: %d succeeded, %d failed", x.succeeded, x.failed)
	}
	return err
}
