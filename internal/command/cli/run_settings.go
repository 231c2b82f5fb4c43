package cli

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/spelling"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/watchdog"
)

// This file applies --env and --label, which replace what the other flags of weir run set by default.

// reservedRunSettings are the settings of fwatchdog that --env cannot set, with what to use instead.
var reservedRunSettings = map[string]string{
	"fprocess": "the command after --", "port": "--port or --server-port", "metrics_port": "WEIR_METRICS_LISTEN", "listen_address": "WEIR_LISTEN",
}

// settingNames maps all names of fwatchdog's settings to the main one.
var settingNames = sync.OnceValue(func() map[string]string {
	names := map[string]string{}
	for _, s := range append(settings.List(new(watchdog.Config)), settings.Setting{Names: []string{"max_inflight"}}, settings.Setting{Names: []string{"fprocess", "function_process"}}) {
		for _, name := range s.Names {
			names[name], names[withEnvPrefix(name)] = s.Names[0], s.Names[0]
		}
	}
	return names
})

func withEnvPrefix(setting string) string {
	return settings.WatchdogPrefix + "_" + strings.ToUpper(setting)
}

// checkConflict returns an error if a flag has given a setting another value than typed does.
func (f *runFlags) checkConflict(typed, setting string, differs bool) error {
	if flag := contract.RunFlagBySetting[setting]; differs && f.changed(strings.TrimPrefix(flag, "--")) {
		return fmt.Errorf("%s contradicts %s: leave out one of them", typed, flag)
	}
	return nil
}

// applyEnv adds fwatchdog's settings among the variables of --env to fn, and checks them.
func (f *runFlags) applyEnv(fn *stack.Function) error {
	names, typed, fromFlags := settingNames(), map[string]string{}, maps.Clone(fn.Environment)
	for _, pair := range f.env {
		name, value, ok := strings.Cut(pair, "=")
		setting, meant := names[name], spelling.Suggest(name, slices.Sorted(maps.Keys(names)))
		typed[withEnvPrefix(setting)] = fmt.Sprintf("--env %.100q", pair)
		flag, lowerCase := typed[withEnvPrefix(setting)], name == strings.ToLower(name)
		switch isPrefixed := strings.HasPrefix(name, withEnvPrefix("")); {
		case !ok || name == "":
			return fmt.Errorf("%s: expected NAME=VALUE", flag)
		case name == "PORT" && fn.Environment["mode"] == "http":
			port, err := strconv.ParseUint(value, 10, 16)
			if err != nil || port == 0 || f.serverPort != 0 && f.serverPort != int(port) {
				return fmt.Errorf("%s: expected 1 to 65535, and the same as in --server-port if that is set", flag)
			}
			f.serverPort = int(port)
		case reservedRunSettings[setting] != "":
			return fmt.Errorf("%s: weir run sets this itself; use %s", flag, reservedRunSettings[setting])
		case setting != "":
			if err := f.checkConflict(flag, setting, value != fromFlags[setting]); err != nil {
				return err
			}
			fn.Environment[setting] = value
		case strings.HasPrefix(name, "OPENFAAS_"): // for jwt_auth
			fn.Environment[name] = value
		case strings.HasPrefix(name, "weir/"):
			return fmt.Errorf("%s: this is a label; use --label", flag)
		case meant != "" && (lowerCase || isPrefixed):
			return fmt.Errorf("--env %.100q: fwatchdog has no such setting; did you mean %s? If it is for the command, set it before weir run", name, meant)
		case meant != "" || lowerCase || isPrefixed:
			f.notes = append(f.notes, fmt.Sprintf("--env %.100q is no setting of fwatchdog, so only the command gets it", name))
		}
	}
	// With the prefix, fwatchdog reports an invalid value, instead of assuming that the variable is meant for the handler.
	env := []string{"fprocess=true"}
	for name, value := range fn.Environment {
		env = append(env, name+"="+value, withEnvPrefix(name)+"="+strings.NewReplacer("$PORT", "1", "${PORT}", "1").Replace(value))
	}
	_, err := watchdog.FromEnv(env, watchdog.ModeStreaming)
	if invalid, ok := errors.AsType[*watchdog.ConfigError](err); ok && typed[invalid.Name] != "" {
		return fmt.Errorf("%s: expected %s", typed[invalid.Name], invalid.Expected)
	} else if ok && names[invalid.Name] != "" {
		return settings.NewError(contract.SettingName(names[invalid.Name]), invalid.Value, invalid.Expected)
	} else if ok {
		return invalid
	}
	return err
}

// recordInheritedSettings notes the variables of weir's environment that look like settings, and that no flag sets.
func (f *runFlags) recordInheritedSettings(environ []string) {
	names, given := settingNames(), settings.ParseEnviron(f.env)
	for _, name := range slices.Sorted(maps.Keys(settings.ParseEnviron(environ))) {
		setting := names[name]
		hasFlag := given[name] != "" || f.changed(strings.TrimPrefix(contract.RunFlagBySetting[setting], "--"))
		if setting != "" && !hasFlag {
			flag := cmp.Or(reservedRunSettings[setting], contract.SettingName(setting))
			f.notes = append(f.notes, fmt.Sprintf("only the command gets the variable %s; to set it for weir run, use %s", name, flag))
		}
	}
}

// applyLabels adds the labels of --label to fn, and checks them.
func (f *runFlags) applyLabels(fn *stack.Function) error {
	for _, pair := range f.labels {
		name, value, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return fmt.Errorf("--label %.100q: expected NAME=VALUE", function.HideKeys(pair))
		} else if settingNames()[name] != "" {
			return fmt.Errorf("--label %.100q: this is a setting of fwatchdog; use --env", pair)
		}
		fn.Labels[name] = value
	}
	for key, value := range fn.Annotations { // they would take precedence
		if name := (function.SpecSources{Labels: fn.Labels}).EffectiveKey(key); name != "" && key != "weir/function" {
			if err := f.checkConflict("--label "+name, key, fn.Labels[name] != value); err != nil {
				return err
			}
			delete(fn.Annotations, key)
		}
	}
	spec, _, invalid := function.Parse(function.SpecSources{Kind: function.KindProcess, Namespace: "default", Annotations: fn.Annotations, Labels: fn.Labels})
	if len(invalid) > 0 {
		return fmt.Errorf("--label %.100q: expected %s", invalid[0].Key+"="+invalid[0].Value, invalid[0].Expected)
	}
	f.spec = spec
	if spec.Access.NeedsKey {
		f.notes = append(f.notes, `requests need a key: add -H "Authorization: Bearer $KEY" to curl, or enter it as the password in a browser`)
	}
	return nil
}
