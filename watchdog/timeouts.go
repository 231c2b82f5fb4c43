package watchdog

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/http/requestbody"
)

// This file decides which timeouts apply; docs/reference/fwatchdog.md states the rule. clock.go applies
// them to a request.

// defaultValue is the value that a timeout got because it was not set.
type defaultValue struct {
	value time.Duration
	valid bool
}

// is reports whether a field with the value d still has its default: neither a variable nor the
// program has set it.
func (v defaultValue) is(d time.Duration) bool { return v.valid && v.value == d }

// defaultTimeouts are the timeouts that FromEnv or DefaultConfig has given their defaults.
type defaultTimeouts struct{ read, write, exec, client, queue, shutdown, kill defaultValue }

// recordDefaultTimeouts is called when all fields of c have their values or defaults.
func (c *Config) recordDefaultTimeouts(unset func(name string) bool) {
	c.unset = defaultTimeouts{
		read:     defaultValue{c.ReadTimeout, unset("read_timeout")},
		write:    defaultValue{c.WriteTimeout, unset("write_timeout")},
		exec:     defaultValue{c.ExecTimeout, unset("exec_timeout")},
		client:   defaultValue{c.ClientTimeout, unset("client_timeout")},
		queue:    defaultValue{c.QueueTimeout, unset("queue_timeout")},
		shutdown: defaultValue{c.ShutdownTimeout, unset("shutdown_timeout")},
		kill:     defaultValue{c.KillGrace, unset("kill_grace")},
	}
	c.extendDefaultTimeouts()
}

// extendDefaultTimeouts raises QueueTimeout and ShutdownTimeout, unless they are set, so that they
// are not shorter than the time that a request may take.
func (c *Config) extendDefaultTimeouts() {
	t := c.timeouts()
	longest := t.write
	if longest == 0 {
		longest = max(t.exec, t.read)
	}
	if c.unset.shutdown.is(c.ShutdownTimeout) {
		c.ShutdownTimeout = max(c.ShutdownTimeout, longest)
		c.unset.shutdown.value = c.ShutdownTimeout
	}
	if c.unset.queue.is(c.QueueTimeout) && c.QueueTimeout > 0 {
		switch {
		case c.unset.exec.is(c.ExecTimeout):
			c.QueueTimeout = max(c.QueueTimeout, longest)
		case t.exec == 0:
			c.QueueTimeout = 0
		default:
			c.QueueTimeout = max(c.QueueTimeout, t.exec)
		}
		c.unset.queue.value = c.QueueTimeout
	}
}

// timeouts are the time limits of all requests. 0 means no limit.
type timeouts struct {
	// read, write and exec limit the total time. They are 0 unless they are set.
	read, write, exec time.Duration
	// silence limits the time in which no data of a request or of its response flows.
	silence limit
	// uploadSilence applies instead while the request waits for data from the client.
	uploadSilence limit
}

func (c *Config) timeouts() (t timeouts) {
	readSet, execSet := !c.unset.read.is(c.ReadTimeout), !c.unset.exec.is(c.ExecTimeout)
	if readSet {
		t.read = c.ReadTimeout
	}
	if !c.unset.write.is(c.WriteTimeout) {
		t.write = c.WriteTimeout
	}
	if execSet {
		t.exec = c.ExecTimeout
		return t
	}
	t.silence = limit{name: "exec_timeout", value: c.ExecTimeout, silence: true}
	// An event stream may outlast write_timeout, and in mode classic, exec_timeout has no default.
	if t.write > c.ExecTimeout || c.ExecTimeout == 0 {
		t.silence.name, t.silence.value = "write_timeout", c.WriteTimeout
	}
	if !readSet && c.unset.client.is(c.ClientTimeout) && t.write == 0 {
		t.uploadSilence = limit{name: "read_timeout", value: c.ReadTimeout, silence: true}
	}
	return t
}

// inEffect returns the timeouts for the log: 0 for one that ends no request, because another one is set.
func (t *timeouts) inEffect(c *Config) (read, write, exec time.Duration) {
	read, write, exec = cmp.Or(t.read, t.uploadSilence.value), t.write, t.exec
	if t.silence.name == "exec_timeout" {
		exec = t.silence.value
	}
	if t.silence.value > 0 {
		write = c.WriteTimeout
	}
	return read, write, exec
}

// serverWrite is the write timeout of a connection, which leaves time to report write_timeout.
func (t *timeouts) serverWrite() time.Duration {
	if t.write == 0 {
		return 0
	}
	return t.write + writeGrace
}

// limit is a time limit. As an error, it means that this limit has ended a request.
type limit struct {
	name    string
	value   time.Duration
	silence bool // it limits only the time without data
}

func (l limit) Error() string {
	if l.silence {
		return fmt.Sprintf("%s of %s exceeded: no data for that long; set a longer %[1]s to wait longer", l.name, l.value)
	}
	return fmt.Sprintf("%s of %s exceeded", l.name, l.value)
}

func (l limit) Unwrap() error { return context.DeadlineExceeded }

// forUser returns a time limit with the name by which the user sets it, and any other error as it is. Headers keep
// the name of the setting, because programs read them.
func forUser(err error) error {
	switch e := err.(type) {
	case limit:
		return e.forUser()
	case *requestbody.Error:
		if late, ok := e.Err.(lateUpload); ok {
			return uploadError(limit(late).forUser())
		}
	}
	return err
}

func (l limit) forUser() limit {
	switch l.name {
	case "exec_timeout", "read_timeout", "write_timeout", "client_timeout": // others come from the request
		l.name = contract.Name(l.name)
	}
	return l
}
