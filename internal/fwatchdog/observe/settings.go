package observe

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/spelling"
)

// Config has the observer's settings.
type Config struct {
	Port uint16
	// SkipDrain makes Run return as soon as its context ends.
	SkipDrain bool
	// Rules apply in addition to those that weir sends.
	Rules contract.ObserverRules
}

// FromEnviron reads the settings from variables in the format of os.Environ. The error lists all invalid ones.
func FromEnviron(environ []string) (Config, error) {
	env, cfg := settings.ParseEnviron(environ), Config{Port: contract.ObserverPort}
	var invalid []error
	read := func(name, expected string, parse func(string) bool) {
		if v := settings.Lookup(env, name); v.Value != "" && !parse(v.Value) {
			invalid = append(invalid, settings.NewError(v.Name, v.Value, expected))
		}
	}
	list := func(items string) string {
		return fmt.Sprintf("up to %d %s, separated by commas", function.MaxIgnoreListLength, items)
	}
	read(contract.ObserverPortSetting, "a port from 1 to 65535", func(text string) (ok bool) {
		cfg.Port, ok = function.ParsePort(text)
		return ok
	})
	read("observe_ignore_peers", list("IP addresses or ranges such as 10.1.0.0/16"), func(text string) (ok bool) {
		cfg.Rules.IgnorePeers, ok = function.ParseList(text, function.ParsePeer)
		return ok
	})
	read("observe_ignore_ports", list("port numbers"), func(text string) (ok bool) {
		cfg.Rules.IgnorePorts, ok = function.ParseList(text, function.ParsePort)
		return ok
	})
	read("observe_busy_while_connected", "true or false", func(text string) bool {
		on, ok := spelling.ParseBool(text)
		cfg.Rules.BusyWhileConnected = on
		return ok
	})
	read(contract.ObserverDrainSetting, "true or false", func(text string) bool {
		on, ok := spelling.ParseBool(text)
		cfg.SkipDrain = ok && !on
		return ok
	})
	return cfg, errors.Join(invalid...)
}

// parseRules reads the value of contract.HeaderObserverRules. It accepts unknown fields and drops probes of
// unknown kinds, because weir may be newer than the sidecar.
func parseRules(text string) (rules contract.ObserverRules, err error) {
	if len(text) > contract.MaxObserverRulesSize {
		return rules, fmt.Errorf("it is longer than %d bytes", contract.MaxObserverRulesSize)
	}
	if err := json.Unmarshal([]byte(text), &rules); err != nil {
		return rules, err
	}
	switch {
	case len(rules.Probes) > contract.MaxObserverProbes, len(rules.IgnorePeers) > contract.MaxObserverPeers, max(len(rules.IgnorePorts), len(rules.HTTPPorts)) > contract.MaxObserverPorts:
		return rules, fmt.Errorf("it has more than %d probes, %d peers or %d ports", contract.MaxObserverProbes, contract.MaxObserverPeers, contract.MaxObserverPorts)
	case slices.ContainsFunc(rules.IgnorePeers, func(p netip.Prefix) bool { return p.Bits() <= 0 }):
		return rules, errors.New("a peer is empty, or includes all addresses")
	}
	for _, p := range rules.Probes {
		if p.PeriodSeconds < 1 || min(p.TimeoutSeconds, p.DelaySeconds) < 0 || max(p.PeriodSeconds, p.TimeoutSeconds, p.DelaySeconds) > 1<<31-1 {
			return rules, errors.New("the period, timeout or delay of a probe is out of range")
		}
	}
	rules.Probes = slices.DeleteFunc(rules.Probes, func(p contract.ObserverProbe) bool {
		return !slices.Contains([]contract.ProbeKind{contract.ProbeHTTP, contract.ProbeHTTPS, contract.ProbeGRPC, contract.ProbeExec, contract.ProbeTCP}, p.Kind)
	})
	return rules, nil
}
