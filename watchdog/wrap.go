package watchdog

import (
	"cmp"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/weir-run/weir/internal/base/settings"
)

// fwatchdog -wrap PORT: a server that was not written for fwatchdog behaves as it does behind tini.

// Wrap is FromCommand for an HTTP server that was not written for the watchdog, and listens on port: "80", or "80/tcp" as in
// a Dockerfile. The Watchdog looks for no other port, and leaves the variable PORT alone. Unless environ says otherwise,
// the server's log has no prefix. The server gets the [StopSignal] in place of SIGTERM, and Run returns an *ExitError if it
// does not exit with 0.
func Wrap(port string, command, environ []string) (Config, error) {
	number, err := strconv.ParseUint(strings.TrimSuffix(strings.TrimSpace(port), "/tcp"), 10, 16)
	if err != nil || number == 0 {
		return Config{}, fmt.Errorf("-wrap %.40q: expected the one port on which the server serves HTTP, as a number from 1 to 65535: fwatchdog -wrap 80 -- COMMAND", port)
	}
	if len(command) == 0 {
		return Config{}, errors.New("-wrap needs the server's command, as in: fwatchdog -wrap 80 -- COMMAND")
	}
	env := settings.ParseEnviron(environ)
	// A name with the prefix comes first in any case.
	env["exec_timeout"] = cmp.Or(env["exec_timeout"], "0")
	env["prefix_logs"] = cmp.Or(env["prefix_logs"], "false")
	cfg, err := configFromEnvMap(command, environ, env, ModeHTTP)
	if err != nil {
		return Config{}, err
	}
	cfg.wrapPort = uint16(number)
	if cfg.UpstreamURL == "" {
		cfg.UpstreamURL = cfg.wrappedServerURL()
	}
	if err := cfg.checkWrapFlag(); err != nil {
		return Config{}, err
	}
	return cfg, nil
}

func (c *Config) wrapsServer() bool { return c.wrapPort != 0 }

func (c *Config) wrappedServerURL() string { return fmt.Sprint("http://127.0.0.1:", c.wrapPort) }

// wrappedServerPort returns the port of -wrap, or 0 if there is none or upstream_url replaces it.
func (c *Config) wrappedServerPort() uint16 {
	if c.UpstreamURL != c.wrappedServerURL() {
		return 0
	}
	return c.wrapPort
}

func (c *Config) checkWrapFlag() error {
	port := int(c.wrappedServerPort())
	switch {
	case c.Mode != ModeHTTP:
		return settings.NewError("mode", string(c.Mode), "http or unset, because -wrap runs a server")
	case port == 0:
	case port == c.Port:
		return fmt.Errorf("-wrap %d: fwatchdog itself listens on this port, so the server cannot. Move fwatchdog with a setting such as port=8000, and publish that port", port)
	case port == c.MetricsPort:
		return fmt.Errorf("-wrap %d: fwatchdog serves its metrics on this port, so the server cannot use it. Move them with a setting such as metrics_port=8001", port)
	}
	return nil
}

// wrapPortAdvice says what to do if the server does not listen on the port of -wrap, but at these URLs.
func wrapPortAdvice(urls []string) string {
	var flags []string
	for _, text := range urls {
		if u, err := url.Parse(text); err == nil && !slices.Contains(flags, "-wrap "+u.Port()) {
			flags = append(flags, "-wrap "+u.Port())
		}
	}
	return "; the handler listens elsewhere, so if it has finished starting, use " + strings.Join(flags, " or ")
}
