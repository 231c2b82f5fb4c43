package watchdog

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
)

// ConfigError reports one invalid setting. Its field Name is that of the variable, Value is the
// invalid text, or "" if the setting is missing, and Expected describes the valid values.
type ConfigError = settings.Error

// Validate returns one *ConfigError for each invalid setting, joined, or nil.
func (c *Config) Validate() error {
	var invalid []error
	c.check(func(name, value, expected string) {
		invalid = append(invalid, settings.NewError(name, value, expected))
	})
	if c.Mode == ModeInproc && c.Handler == nil {
		invalid = append(invalid, settings.NewError("Config.Handler", "", "an http.Handler in mode inproc"))
	}
	if !c.SuppressLock && c.LockPath == "" {
		invalid = append(invalid, settings.NewError("Config.LockPath", "", "a path, unless SuppressLock is true"))
	}
	return errors.Join(append(invalid, c.checkMissingFeatures()...)...)
}

// reportFunc is called for each invalid setting with its lower-case name, its
// value as text, "" if it is missing, and a description of the valid values.
type reportFunc func(name, value, expected string)

func (c *Config) check(report reportFunc) {
	c.checkMode(report)
	c.checkPorts(report)
	c.checkDurations(report)
	c.checkQueue(report)
	c.checkProbePaths(report)
	c.checkLightRequests(report)
	c.checkFairQueue(report)
	c.checkSleep(report)
	c.checkMaxRequests(report)
	if c.MinDisk != (Threshold{}) && c.DiskPath == "" {
		report("disk_path", "", "a directory, unless "+contract.SettingName("min_disk")+" is off")
	}
	if c.MaxHeader < 0 || c.MaxHeader > maxHeaderBytes {
		report("max_header", strconv.FormatInt(c.MaxHeader, 10), fmt.Sprintf("a number of bytes up to %d", maxHeaderBytes))
	}
	if c.DiskSize < 0 {
		report("disk_size", strconv.FormatInt(c.DiskSize, 10), "a number of bytes, not negative")
	}
	if c.MaxBody < 0 {
		report("max_body", strconv.FormatInt(c.MaxBody, 10), "a number of bytes, not negative")
	}
	if c.LogBufferSize == 0 {
		report("log_buffer_size", "0", "the maximum length of a line in bytes, or -1 for no limit")
	}
	if c.LogFormat != "text" && c.LogFormat != "json" {
		report("log_format", c.LogFormat, "text or json")
	}
	if c.LogLevel != "" && c.LogLevel != "info" && c.LogLevel != "debug" {
		report("log_level", c.LogLevel, "info or debug")
	}
	if strings.ContainsFunc(c.ContentType, func(r rune) bool { return r < ' ' || r == 0x7f }) {
		report("content_type", c.ContentType, "a header value without control characters")
	}
	if c.ReadyPath != "" {
		if _, ok := parseReadyPath(c.ReadyPath); !ok {
			report("ready_path", c.ReadyPath, "a path that begins with /, or a URL such as https://shop.example/up")
		}
	}
	if c.JWTAuth {
		if c.FunctionName == "" {
			report("OPENFAAS_NAME", "", "the function's name, because "+contract.SettingName("jwt_auth")+" is on")
		}
		if c.FunctionNamespace == "" {
			report("OPENFAAS_NAMESPACE", "", "the function's namespace, because "+contract.SettingName("jwt_auth")+" is on")
		}
	}
}

func (c *Config) checkMode(report reportFunc) {
	switch c.Mode {
	case ModeStreaming, ModeSerializing, ModeClassic:
		if len(c.Command) == 0 {
			report("function_process", "", "the handler's command (or fprocess) in mode "+string(c.Mode)+", or a command after --")
		}
	case ModeHTTP:
		if c.UpstreamURL == "" && len(c.Command) == 0 {
			report("upstream_url", "", "where the handler listens, in mode http, such as http://127.0.0.1:5000, unless fprocess starts it")
		} else if expected := c.checkUpstream(); expected != "" && c.UpstreamURL != "" {
			report("http_upstream_url", c.UpstreamURL, expected)
		}
		if _, ok := reuseModes[c.Reuse]; !ok {
			report("upstream_reuse", string(c.Reuse), validReuseValues)
		}
	case ModeStatic:
		if c.StaticPath == "" {
			report("static_path", "", "the directory to serve")
		}
	case ModeInproc:
	default:
		report("mode", string(c.Mode), "streaming, serializing, http, static or classic")
	}
}

// maxSocketPath is the maximum length of the path in a Linux sockaddr_un.
const maxSocketPath = 107

// checkUpstream returns "" if UpstreamURL is valid, else the expected form.
func (c *Config) checkUpstream() (expectedForm string) {
	const form = "http://host:port, with or without a base path, or unix:///path.sock"
	u, err := url.Parse(c.UpstreamURL)
	if err != nil || u.User != nil || u.RawQuery != "" || u.Fragment != "" || u.Opaque != "" {
		return form
	}
	switch u.Scheme {
	case "http":
		port, err := strconv.ParseUint(u.Port(), 10, 16)
		if u.Hostname() == "" || u.Port() != "" && (err != nil || port == 0) || u.Port() == "" && strings.HasSuffix(u.Host, ":") {
			return form
		}
		if c.Port != 0 && int(port) == c.Port && isLoopback(u.Hostname()) {
			return "a port other than the watchdog's own, because it would send requests to itself"
		}
		return ""
	case "unix":
		if u.Host != "" || len(u.Path) < 2 || u.Path[0] != '/' {
			return form
		}
		if len(u.Path) > maxSocketPath {
			return fmt.Sprintf("a socket path of at most %d bytes", maxSocketPath)
		}
		return ""
	case "https":
		return form + "; TLS is not supported because the connection does not leave the container"
	}
	return form
}

func isLoopback(host string) bool {
	addr, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && addr.Unmap().IsLoopback()
}

func (c *Config) checkPorts(report reportFunc) {
	for _, p := range []struct {
		name string
		port int
	}{{"port", c.Port}, {"metrics_port", c.MetricsPort}} {
		if p.port < 0 || p.port > 65535 {
			report(p.name, strconv.Itoa(p.port), "a port from 1 to 65535, or 0 for a free one")
		}
	}
	if _, err := netip.ParseAddr(c.ListenAddress); err != nil && c.ListenAddress != "" {
		report("listen_address", c.ListenAddress, "an IP address, or empty for all addresses")
	}
	if c.Port == c.MetricsPort && c.Port != 0 {
		report("metrics_port", strconv.Itoa(c.MetricsPort), "a port other than the function's")
	}
}

// maxDuration is half of what time.Duration can represent, so that the sum of two
// durations cannot overflow.
const maxDuration = time.Duration(1 << 62)

func (c *Config) checkDurations(report reportFunc) {
	for _, t := range []struct {
		name string
		d    time.Duration
	}{
		{"read_timeout", c.ReadTimeout}, {"write_timeout", c.WriteTimeout}, {"exec_timeout", c.ExecTimeout},
		{"client_timeout", c.ClientTimeout},
		{"healthcheck_interval", c.HealthcheckInterval}, {"shutdown_timeout", c.ShutdownTimeout}, {"kill_grace", c.KillGrace}, {"hibernate_timeout", c.HibernateTimeout},
		{"queue_timeout", c.QueueTimeout}, {"stuck_timeout", c.StuckTimeout}, {"handler_idle_timeout", c.HandlerIdleTimeout},
	} {
		if t.d < 0 || t.d > maxDuration {
			report(t.name, t.d.String(), "a duration that is not negative")
		}
	}
	if c.WriteTimeout == 0 {
		report("write_timeout", "0s", "a duration greater than 0")
	}
}

// checkQueue checks the combination of limit and queue.
func (c *Config) checkQueue(report reportFunc) {
	if c.AutoInflight && c.MaxInflight < 1 {
		report("max_inflight", "auto:"+strconv.Itoa(c.MaxInflight), "a maximum greater than 0")
	}
	switch {
	case c.MaxQueue < 0:
		report("max_queue", strconv.Itoa(c.MaxQueue), "a number that is not negative")
		return
	case c.MaxQueue > 0 && c.MaxInflight <= 0:
		report("max_queue", strconv.Itoa(c.MaxQueue), contract.SettingName("max_inflight")+" to be set too, because without a limit no request waits")
	}
	if c.ReadyQueue < 0 || c.ReadyQueue > c.MaxQueue {
		report("ready_queue", strconv.Itoa(c.ReadyQueue), "a number from 0 to "+contract.SettingName("max_queue"))
	}
}
