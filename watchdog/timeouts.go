package watchdog

import (
	"cmp"
	"time"

	"github.com/weir-run/weir/internal/fwatchdog/call"
)

// This file decides which timeouts apply; docs/reference/fwatchdog.md states the rule. Package call applies
// them to a request.

// defaultedTimeout is the value that a timeout got because it was not set.
type defaultedTimeout struct {
	value time.Duration
	valid bool
}

// matches reports whether a field with the value d still has its default: neither a variable nor the
// program has set it.
func (v defaultedTimeout) matches(d time.Duration) bool { return v.valid && v.value == d }

// defaultedTimeouts are the timeouts that FromEnv or DefaultConfig has given their defaults.
type defaultedTimeouts struct{ read, write, exec, client, queue, healthcheck, shutdown, kill defaultedTimeout }

// recordDefaultTimeouts is called when all fields of c have their values or defaults.
func (c *Config) recordDefaultTimeouts(unset func(name string) bool) {
	c.unset = defaultedTimeouts{
		read:        defaultedTimeout{c.ReadTimeout, unset("read_timeout")},
		write:       defaultedTimeout{c.WriteTimeout, unset("write_timeout")},
		exec:        defaultedTimeout{c.ExecTimeout, unset("exec_timeout")},
		client:      defaultedTimeout{c.ClientTimeout, unset("client_timeout")},
		queue:       defaultedTimeout{c.QueueTimeout, unset("queue_timeout")},
		healthcheck: defaultedTimeout{c.HealthcheckInterval, unset("healthcheck_interval")},
		shutdown:    defaultedTimeout{c.ShutdownTimeout, unset("shutdown_timeout")},
		kill:        defaultedTimeout{c.KillGrace, unset("kill_grace")},
	}
	c.extendDefaultTimeouts()
}

// extendDefaultTimeouts raises QueueTimeout and ShutdownTimeout, unless they are set, so that they
// are not shorter than the time that a request may take.
func (c *Config) extendDefaultTimeouts() {
	t := c.timeouts()
	longest := t.Write
	if longest == 0 {
		longest = max(t.Exec, t.Read)
	}
	if c.unset.shutdown.matches(c.ShutdownTimeout) {
		c.ShutdownTimeout = max(c.ShutdownTimeout, longest)
		c.unset.shutdown.value = c.ShutdownTimeout
	}
	if c.unset.queue.matches(c.QueueTimeout) && c.QueueTimeout > 0 {
		switch {
		case c.unset.exec.matches(c.ExecTimeout):
			c.QueueTimeout = max(c.QueueTimeout, longest)
		case t.Exec == 0:
			c.QueueTimeout = 0
		default:
			c.QueueTimeout = max(c.QueueTimeout, t.Exec)
		}
		c.unset.queue.value = c.QueueTimeout
	}
}

func (c *Config) timeouts() (t call.Timeouts) {
	readSet, execSet := !c.unset.read.matches(c.ReadTimeout), !c.unset.exec.matches(c.ExecTimeout)
	if readSet {
		t.Read = c.ReadTimeout
	}
	if !c.unset.write.matches(c.WriteTimeout) {
		t.Write = c.WriteTimeout
	}
	if execSet {
		t.Exec = c.ExecTimeout
		return t
	}
	t.Silence = call.TimeLimit{Name: "exec_timeout", Value: c.ExecTimeout, Silence: true}
	// An event stream may outlast write_timeout, and in mode classic, exec_timeout has no default.
	if t.Write > c.ExecTimeout || c.ExecTimeout == 0 {
		t.Silence.Name, t.Silence.Value = "write_timeout", c.WriteTimeout
	}
	if !readSet && c.unset.client.matches(c.ClientTimeout) && t.Write == 0 {
		t.UploadSilence = call.TimeLimit{Name: "read_timeout", Value: c.ReadTimeout, Silence: true}
	}
	return t
}

// timeoutsInEffect returns the timeouts for the log: 0 for one that ends no request, because another one is set.
func (c *Config) timeoutsInEffect() (read, write, exec time.Duration) {
	t := c.timeouts()
	read, write, exec = cmp.Or(t.Read, t.UploadSilence.Value), t.Write, t.Exec
	if t.Silence.Name == "exec_timeout" {
		exec = t.Silence.Value
	}
	if t.Silence.Value > 0 {
		write = c.WriteTimeout
	}
	return read, write, exec
}
