package watchdog

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/host/process"
)

// This file reads Config from environment variables. The handler has the same environment
// and may use PORT or MODE for itself, so upper-case names need a prefix. An invalid value is
// an error and not replaced by the default, because a function with exec_timeout="1,5s" would
// otherwise have a different timeout than its author expects.
//
// To add a setting, add a field to Config and run make docs.

const envPrefix = settings.WatchdogPrefix

// envSettings are all settings: those of Config, and three whose values are not single fields
// of Config.
type envSettings struct {
	// The handler's command, unless one follows '--'. If it is unset in mode http, fwatchdog starts no handler.
	FunctionProcess command `envconfig:"function_process" alias:"fprocess" modes:"streaming, serializing, http, classic"`
	// Maximum concurrent requests. Further ones get 429, or wait if there is a queue. 0 or less means no limit. 'auto:64'
	// finds the best limit up to 64, and 'auto' up to 1000.
	InflightLimit maxInflightSetting `envconfig:"max_inflight" default:"0"`
	// With 'true', all callers reach the server from loopback, so that it takes them for localhost. With 'false', none does,
	// and they go to the container's own address if the server listens there. It has no effect with an image's 'upstream_url'.
	UpstreamLoopback bool `envconfig:"upstream_loopback" derived:"only callers from localhost do" modes:"http"`
	Config
}

// command is a command line, split into words.
type command []string

func (c *command) UnmarshalText(text []byte) error {
	words, err := process.SplitCommand(string(text))
	switch {
	case err != nil:
		return errors.New("a command as a shell would split it: " + err.Error())
	case len(text) > 0 && (len(words) == 0 || words[0] == ""):
		return errors.New("a command that names a program")
	}
	*c = words
	return nil
}

type maxInflightSetting struct {
	limit int
	auto  bool
}

// defaultAutoInflightMax is the maximum of max_inflight=auto. It is higher than the number of
// requests that a container normally runs, and below most limits of file descriptors.
const defaultAutoInflightMax = 1000

func (v *maxInflightSetting) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*v = maxInflightSetting{defaultAutoInflightMax, true}
		return nil
	}
	digits, auto := strings.CutPrefix(string(text), "auto:")
	n, err := strconv.ParseInt(digits, 10, 32)
	if err != nil || auto && n < 1 {
		return errors.New("a whole number of at most 2147483647, auto, or auto:64 with a number over 0")
	}
	*v = maxInflightSetting{int(n), auto}
	return nil
}

// FromEnv reads the settings from environ, which has the format of os.Environ and
// becomes the environment of the handler. defaultMode is used if environ sets no
// mode: ModeStreaming, ModeClassic, or ModeInproc for a program that sets
// Config.Handler afterwards. The error joins one *ConfigError for each invalid
// setting, except for those of Config.Warnings.
//
// With os.Environ(), call FromEnv at the start of a program: it changes the
// environment of this process while it runs, and restores it before it returns.
// With any other environ, it changes nothing.
func FromEnv(environ []string, defaultMode Mode) (Config, error) {
	return FromCommand(nil, environ, defaultMode)
}

// FromCommand is FromEnv for a program that has the handler's command as its arguments. Unless
// command is empty, it replaces fprocess, exec_timeout has the default 0, and a defaultMode of ModeStreaming becomes ModeHTTP.
func FromCommand(command, environ []string, defaultMode Mode) (Config, error) {
	return configFromEnvMap(command, environ, settings.ParseEnviron(environ), defaultMode)
}

// configFromEnvMap reads the settings from env, which it changes.
func configFromEnvMap(command, environ []string, env map[string]string, defaultMode Mode) (Config, error) {
	if defaultMode == ModeClassic {
		// classic-watchdog has no setting "mode": in its images, that variable is for the handler.
		delete(env, "mode")
	}
	if len(command) > 0 {
		for _, name := range []string{"fprocess", "function_process", envPrefix + "_FPROCESS", envPrefix + "_FUNCTION_PROCESS"} {
			delete(env, name)
		}
		if defaultMode == ModeStreaming {
			defaultMode = ModeHTTP
		}
	}
	var ignored []*ConfigError
	for { // a default that replaces a value can make another setting invalid
		cfg, invalid := loadConfig(command, environ, env, defaultMode)
		// A hung Node server shows only in its timeouts, so stuck_timeout keeps them.
		if len(command) > 0 && cfg.StuckTimeout == 0 && env["exec_timeout"] == "" {
			env["exec_timeout"] = "0" // a name with the prefix comes first in any case
			continue
		}
		var errs []error
		for _, e := range invalid {
			if mayBeHandlerVariable(e, cfg.Mode) && env[e.Name] != "" {
				ignored = append(ignored, e)
				delete(env, e.Name)
			} else {
				errs = append(errs, e)
			}
		}
		switch len(invalid) {
		case 0:
			cfg.ignored = ignored
			return cfg, nil
		case len(errs):
			return Config{}, errors.Join(errs...)
		}
	}
}

// The settings of of-watchdog and classic-watchdog. Their images may use any other name for the
// handler. Do not add new settings.
var (
	commonOpenFaaSSettings = []string{"fprocess", "port", "read_timeout", "write_timeout", "exec_timeout", "healthcheck_interval",
		"content_type", "suppress_lock", "max_inflight", "cgi_headers", "jwt_auth", "jwt_auth_debug", "jwt_auth_local"}
	ofWatchdogSettings = []string{"function_process", "http_upstream_url", "upstream_url", "static_path", "http_buffer_req_body",
		"buffer_http", "prefix_logs", "log_buffer_size", "ready_path", "log_callid", "log_call_id"}
	classicSettings = []string{"combine_output", "write_debug", "debug_headers", "marshal_request"}
)

// mayBeHandlerVariable reports whether an invalid variable has a plain name that the OpenFaaS watchdog
// for this mode does not read.
func mayBeHandlerVariable(e *ConfigError, mode Mode) bool {
	own := ofWatchdogSettings
	if mode == ModeClassic {
		own = classicSettings
	}
	return e.Name == strings.ToLower(e.Name) && e.Name != "mode" && !slices.Contains(commonOpenFaaSSettings, e.Name) && !slices.Contains(own, e.Name) &&
		!strings.ContainsRune(e.Value, 0) // no process can get such a variable
}

// Warnings returns one line for each invalid variable that FromEnv has ignored, because it may be
// meant for the handler: OpenFaaS has no setting of that name. Run logs them.
func (c *Config) Warnings() []string {
	var lines []string
	for _, e := range c.ignored {
		lines = append(lines, fmt.Sprintf("warning: %v; fwatchdog uses its default, and the handler still gets the variable. Set %s_%s to configure only fwatchdog",
			e, envPrefix, strings.ToUpper(e.Name)))
	}
	return lines
}

// loadConfig reads the settings in env. The Config is only valid if there are no errors.
func loadConfig(command, environ []string, env map[string]string, defaultMode Mode) (Config, []*ConfigError) {
	var v envSettings
	read := settings.Load
	if slices.Equal(environ, os.Environ()) {
		read = settings.LoadFromProcessEnv
	}
	used, invalid := read(&v, envPrefix, true, env)
	if len(command) > 0 {
		v.FunctionProcess = slices.Clone(command)
	}
	v.Environ = handlerEnviron(environ)
	cfg := v.config(used, defaultMode)
	cfg.fromArguments = len(command) > 0
	cfg.replica, cfg.serverPort = env[contract.EnvReplica] != "", env[contract.EnvServerPort]
	cfg.urlNamesPort = env[contract.EnvURLNamesPort] != ""
	cfg.parentIdleTime, _ = time.ParseDuration(env[contract.EnvIdleTime])
	cfg.startedByWeirRun = env[contract.EnvStartedByWeirRun] != ""
	cfg.logMark = env[contract.EnvLogMark]
	cfg.refuseServers = cfg.replica && used["mode"].Value == ""
	cfg.LockPath = LockPath(environ)
	if cfg.DiskPath == "" {
		cfg.DiskPath = tempDir(environ)
	}
	cfg.FunctionName = env["OPENFAAS_NAME"]
	if cfg.JWTAuth {
		cfg.FunctionNamespace = functionNamespace(env, namespaceFile)
	}
	invalid = cfg.checkSettings(used, invalid, defaultMode)
	return cfg, invalid
}

// defaultSettings are the variables of an empty environment.
var defaultSettings = sync.OnceValue(func() (v envSettings) {
	settings.Load(&v, envPrefix, false, nil)
	return v
})

// DefaultConfig returns the Config of mode m with all defaults. In some modes it
// is valid only after Command, UpstreamURL or Handler is set.
func DefaultConfig(m Mode) Config {
	v := defaultSettings()
	c := v.config(nil, m)
	c.LockPath, c.DiskPath = LockPath(nil), tempDir(nil)
	return c
}

// config returns the Config with the defaults that depend on the mode or on other settings.
func (v *envSettings) config(used map[string]settings.Variable, defaultMode Mode) Config {
	c := v.Config
	c.Command, c.MaxInflight, c.AutoInflight = v.FunctionProcess, v.InflightLimit.limit, v.InflightLimit.auto
	unset := func(name string) bool { return used[name].Value == "" }
	c.alwaysLoopback = v.UpstreamLoopback
	c.AvoidLoopback = !v.UpstreamLoopback && !unset("upstream_loopback")
	if unset("mode") {
		c.Mode = defaultMode
	}
	if c.Mode == ModeClassic && unset("exec_timeout") {
		c.ExecTimeout = 0
	}
	if c.Mode == ModeClassic && unset("content_type") {
		c.ContentType = ""
	}
	if unset("healthcheck_interval") {
		c.HealthcheckInterval = min(c.WriteTimeout, c.platform().HealthcheckInterval)
	}
	if unset("shutdown_timeout") {
		c.ShutdownTimeout = c.WriteTimeout
	}
	if unset("queue_timeout") {
		c.QueueTimeout = c.ExecTimeout
	}
	c.recordDefaultTimeouts(unset)
	c.thresholdsFromEnv = explicitThresholds{memory: !unset("max_memory"), fds: !unset("max_fds"), pids: !unset("max_pids"), disk: !unset("min_disk")}
	if unset("ready_queue") {
		c.ReadyQueue = max(0, c.MaxQueue) / 2
	}
	if c.Mode == ModeStatic || c.Mode == ModeInproc {
		c.Command = nil
	}
	return c
}

// checkSettings returns all errors: first the values that could not be parsed, then those
// that Config.check finds. Each names the variable that the user has set.
func (c *Config) checkSettings(used map[string]settings.Variable, invalid []*ConfigError, defaultMode Mode) []*ConfigError {
	var errs []*ConfigError
	reported := make(map[string]bool)
	report := func(name, value, expected string) {
		key := name
		for _, s := range settings.List(new(envSettings)) {
			if slices.Contains(s.Names, name) {
				key = s.Names[0]
			}
		}
		if reported[key] {
			return
		}
		reported[key] = true
		if v, ok := used[key]; ok {
			name, value = v.Name, v.Value
		}
		errs = append(errs, settings.NewError(name, value, expected))
	}
	for _, e := range invalid {
		errs = append(errs, e)
		for name, v := range used {
			reported[name] = reported[name] || v.Name == e.Name
		}
	}
	if v, ok := used["mode"]; ok {
		switch {
		case defaultMode == ModeInproc && Mode(v.Value) != ModeInproc:
			report("mode", "", "inproc or unset, because this program contains its handler")
		case defaultMode != ModeInproc && Mode(v.Value) == ModeInproc:
			report("mode", "", "streaming, serializing, http, static or classic; inproc is for Go programs that use the package watchdog")
		}
	}
	// Prevent additional errors that are only caused by a value which is already reported.
	if reported["mode"] {
		c.Mode = ModeInproc // which requires no other setting
	}
	if reported["max_inflight"] {
		c.MaxInflight = 1
	}
	if reported["max_queue"] || reported["ready_queue"] {
		c.ReadyQueue = 0
	}
	c.check(report)
	return errs
}

// watchdogSpecificSettings are settings that a handler hardly has too. Names that are similar to them are
// reported even with capitals; other capitals, such as LOG_LEVEL, are for the handler.
var watchdogSpecificSettings = []string{"fprocess", "upstream_url", "exec_timeout", "max_inflight", "max_queue", "queue_timeout", "handler_idle_timeout"}

// misspelledSettings returns the variables that are probably meant as settings, but are
// none, with the name of the most similar setting or "".
func misspelledSettings(environ []string) (suggestionByName map[string]string) {
	var names []string
	for _, s := range settings.List(new(envSettings)) {
		names = append(names, s.Names...)
	}
	env := settings.ParseEnviron(environ)
	misspelled := settings.UnknownVariables(new(envSettings), envPrefix, env)
	for name := range env {
		if slices.Contains(names, name) || strings.HasPrefix(name, envPrefix+"_") {
			continue
		}
		if meant := spelling.Suggest(name, names); meant != "" && (name == strings.ToLower(name) || slices.Contains(watchdogSpecificSettings, meant)) {
			misspelled[name] = meant
		}
	}
	return misspelled
}

// namespaceFile is where Kubernetes writes the namespace of a pod.
const namespaceFile = "/var/run/secrets/kubernetes.io/serviceaccount/namespace"

// functionNamespace returns the function's namespace from the environment, else from file,
// else "".
func functionNamespace(env map[string]string, file string) string {
	if ns := env["OPENFAAS_NAMESPACE"]; ns != "" {
		return ns
	}
	ns, err := os.ReadFile(file)
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(ns))
}
