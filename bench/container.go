package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/weir-run/weir/bench/cgroup"
)

// container is fwatchdog with a workload, in cgroups of their own.
type container struct {
	*server
	cgroup *cgroup.Group
}

// startContainer starts a workload in s.dir, and waits until it is ready. The guards have seen no request then.
func (s settings) startContainer(ctx context.Context, w workload, cpu float64, env []string) (*container, error) {
	path, err := filepath.Abs(s.fwatchdog)
	if err != nil {
		return nil, err
	}
	addr, err := freeAddr()
	if err != nil {
		return nil, err
	}
	_, port, _ := strings.Cut(addr, ":")
	env = slices.Concat(env, []string{"listen_address=127.0.0.1", "mode=" + w.mode,
		"fprocess=" + strings.NewReplacer("$PORT", port, "$BENCH", s.self).Replace(w.command)})
	if w.mode == "http" {
		env = append(env, "upstream_url=http://"+addr)
	}
	c := &container{}
	c.cgroup, err = cgroup.New(cgroup.Limits{Memory: w.limitMiB << 20, CPU: cpu})
	if err != nil {
		return nil, err
	}
	c.server, err = s.spawnWatchdog(ctx, w.name, c.cgroup.Argv("env", "-C", s.dir, path), env...)
	if err == nil {
		_, err = c.await(ctx, "/_/ready", isOK)
	}
	if err == nil && w.mode == "http" {
		err = waitForStatus(ctx, addr, "/ready", isNoServerError) // gunicorn listens before it has a worker
	}
	if err != nil {
		return nil, errors.Join(err, c.cgroup.Close())
	}
	return c, nil
}

// measure sends traffic, and waits for the processes that it has started, which may outlast their requests.
func (c *container) measure(ctx context.Context, send traffic) (outcome, error) {
	idle, err := c.cgroup.Processes()
	if err != nil {
		return outcome{}, err
	}
	earlierKills, err := c.cgroup.OOMKills()
	if err != nil {
		return outcome{}, err
	}
	began, to := time.Now(), &caller{addr: c.addr, client: newBrowser()}
	send(ctx, to)
	if err := eventually(ctx, func() error {
		pids, err := c.cgroup.Processes()
		if len(pids) > len(idle) {
			return fmt.Errorf("%d processes remain after the requests", len(pids)-len(idle))
		}
		return err
	}); err != nil {
		return outcome{}, err
	}
	kills, err := c.cgroup.OOMKills()
	to.count(outcome{runs: 1, kills: kills - earlierKills, seconds: time.Since(began).Seconds()})
	return to.sum, errors.Join(err, ctx.Err())
}

func (c *container) close() error {
	c.stop()
	return c.cgroup.Close()
}

// saveLog writes the log to a file in dir, unless dir is empty. The log is complete after close.
func (c *container) saveLog(dir, name string) error {
	if dir == "" {
		return nil
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	name = regexp.MustCompile(`\W+`).ReplaceAllString(name, "-")
	return os.WriteFile(filepath.Join(dir, name+".log"), []byte(c.out.String()), 0o644)
}
