package program

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/local/stack"
)

// inheritedVariables are the environment variables of weir that replicas get. See also inheritNetworkVariables.
var inheritedVariables = []string{"PATH", "HOME", "LANG", "TZ"}

// defaultHealthcheckInterval is the default of fwatchdog's healthcheck_interval for replicas. It can be short
// because weir stops sending requests before it stops a replica.
const defaultHealthcheckInterval = "250ms"

// serverKillGrace is the default of kill_grace in mode http: what an idle server has at a stop without weir. It does not follow
// shutdown_timeout, which can be an hour, because no platform ends a server that ignores its signal. In other modes, the
// setting also prolongs requests.
const serverKillGrace = "35s"

// Host is what replicas get from the weir that starts them.
type Host struct {
	// Environ is weir's environment. Replicas get only some of its variables.
	Environ []string
	// TempDir is the default TMPDIR of handlers.
	TempDir string
	// GatewayURL returns the URL at which handlers reach weir. It may be nil.
	GatewayURL func() string
	// Command is nil except for weir run.
	Command *RunCommand
}

// ReplicaEnviron returns the environment of a replica's fwatchdog, including the variables for its handler.
// Only fwatchdog has dir as TMPDIR, for its lock file. The handler's temporary files outlast the replica.
func (h *Host) ReplicaEnviron(d *Definition, ports Ports, dir, secretsDir string) []string {
	env := environ(h.Environ, d.environment, ports)
	handler := maps.Clone(env)
	handler["TMPDIR"] = cmp.Or(env["TMPDIR"], h.TempDir)
	if h.Command != nil {
		handler, env[contract.EnvStartedByWeirRun] = settings.ParseEnviron(h.Command.Environ), "true"
		for name, value := range settings.ParseEnviron(h.Command.Variables) {
			handler[name] = ExpandPort(value, ports.Handler)
		}
	}
	handler["PORT"], handler[ReplicaVariable] = env["PORT"], dir
	if h.Command.FixedPort() == 0 && d.UpstreamPort == 0 {
		d.keepGunicornOnLoopback(handler)
	}
	if _, set := handler[contract.EnvFunctionName]; !set {
		handler[contract.EnvFunctionName] = d.Ref.Name
	}
	if _, set := handler[contract.EnvGatewayURL]; !set && h.GatewayURL != nil {
		handler[contract.EnvGatewayURL] = h.GatewayURL()
	}
	if h.Command == nil {
		inheritNetworkVariables(handler, settings.ParseEnviron(h.Environ))
	}
	if len(d.Secrets) > 0 {
		handler[stack.SecretsVariable] = cmp.Or(handler[stack.SecretsVariable], secretsDir)
	}
	if temp := env["TMPDIR"]; temp != "" {
		handler["TMPDIR"] = temp
		if lookupSetting(env, "disk_path") == "" {
			env["disk_path"] = temp
		}
	}
	// disk_path would default to dir, which a cleaner may remove. But disk_size must not count the files of other programs.
	if lookupSetting(env, "disk_path", "disk_size") == "" {
		env["disk_path"] = h.TempDir
	}
	for name, value := range handler {
		env[contract.HandlerEnvPrefix+name] = value
	}
	if port := h.Command.FixedPort(); port != 0 {
		env[contract.EnvServerPort] = strconv.Itoa(port)
	}
	if d.Source.Lang == "" { // a template's server works as in its image
		env[contract.EnvURLNamesPort] = "true"
	}
	env["TMPDIR"], env[contract.EnvReplica], env[contract.EnvIdleTime] = dir, "true", d.Spec.ZeroAfter.String()
	env[contract.EnvLogMark] = WatchdogLineMark
	return sortedEnv(env)
}

// environ returns the settings of a replica: some variables of weir, then those of the stack file, then its ports.
func environ(base []string, stack map[string]string, ports Ports) map[string]string {
	env := settings.ParseEnviron(base)
	maps.DeleteFunc(env, func(name, _ string) bool { return !slices.Contains(inheritedVariables, name) })
	if lookupSetting(stack, "healthcheck_interval") == "" {
		env["healthcheck_interval"] = defaultHealthcheckInterval
	}
	if lookupSetting(stack, "kill_grace") == "" && lookupSetting(stack, "mode") == "http" {
		env["kill_grace"] = serverKillGrace
	}
	for name, value := range stack {
		env[name] = ExpandPort(value, ports.Handler)
	}
	delete(env, "WATCHDOG_PORT")
	delete(env, "WATCHDOG_METRICS_PORT")
	delete(env, "WATCHDOG_LISTEN_ADDRESS")
	env["port"] = strconv.Itoa(ports.Function)
	env["metrics_port"] = strconv.Itoa(ports.Metrics)
	env["listen_address"] = LoopbackAddress
	env["PORT"] = strconv.Itoa(ports.Handler)
	return env
}

// validationEnv returns the environment with which the settings of a stack file are validated. It
// has example ports if the stack file sets none.
func validationEnv(stack map[string]string) []string {
	env := environ(nil, stack, validationPorts)
	env[contract.EnvReplica] = "true"
	for _, name := range []string{"port", "metrics_port", "WATCHDOG_PORT", "WATCHDOG_METRICS_PORT", "listen_address", "WATCHDOG_LISTEN_ADDRESS"} {
		if value := stack[name]; value != "" {
			env[name] = ExpandPort(value, validationPorts.Handler)
		}
	}
	return sortedEnv(env)
}

func sortedEnv(env map[string]string) []string {
	all := make([]string, 0, len(env))
	for _, name := range slices.Sorted(maps.Keys(env)) {
		all = append(all, name+"="+env[name])
	}
	return all
}

var portVariable = regexp.MustCompile(`\$(PORT\b|\{PORT\})`)

// NamesPortVariable reports whether text contains $PORT or ${PORT}.
func NamesPortVariable(text string) bool { return portVariable.MatchString(text) }

// ExpandPort replaces $PORT and ${PORT}. Other variables are left to the handler.
func ExpandPort(text string, port int) string {
	return portVariable.ReplaceAllString(text, strconv.Itoa(port))
}

// lookupSetting returns the value of a setting that has several names, like fwatchdog does.
func lookupSetting(env map[string]string, names ...string) string {
	return settings.Lookup(env, names...).Value
}

// ReplicaVariable has the directory of a replica in the environment of its handler, so that weir finds the processes
// that a killed fwatchdog leaves.
const ReplicaVariable = "FWATCHDOG_REPLICA"

// WatchdogLineMark is the value of contract.EnvLogMark. No program begins a line like this by chance.
const WatchdogLineMark = "\x1ffwatchdog\x1f"
