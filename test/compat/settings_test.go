package compat

import (
	"cmp"
	"context"
	"errors"
	"go/types"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/fwatchdog/observe"
	"github.com/weir-run/weir/test/support/programtest"
	"github.com/weir-run/weir/watchdog"
)

// settingTags returns the struct tags of the settings in a package; internal/base/settings explains them.
func settingTags(l *loader, dir string) (tags []reflect.StructTag) {
	_, expressions := l.source(dir)
	seen := map[*types.Struct]bool{}
	for _, e := range expressions {
		s, ok := e.Type.(*types.Struct)
		if !ok || seen[s] {
			continue
		}
		seen[s] = true
		for i := range s.NumFields() {
			if tag := reflect.StructTag(s.Tag(i)); tag.Get("envconfig") != "" {
				tags = append(tags, tag)
			}
		}
	}
	return tags
}

func settingNames(tag reflect.StructTag) []string {
	return strings.Fields(tag.Get("envconfig") + " " + tag.Get("alias"))
}

// TestReleasedSettings lists the environment variables of both programs, with their defaults and choices.
//
//test:slow
func TestReleasedSettings(t *testing.T) {
	t.Parallel()
	l, today := newLoader(t), surface{}
	add := func(program, variable string, tag reflect.StructTag) {
		today.add("%s %s", program, variable)
		if value := tag.Get("default"); value != "" {
			today.add("%s %s defaults to %s", program, variable, value)
		}
		for _, word := range strings.FieldsFunc(tag.Get("oneof"), func(r rune) bool { return r == ',' }) {
			today.add("%s %s accepts %s", program, variable, word)
		}
	}
	for _, tag := range settingTags(l, "internal/command/server") {
		for _, name := range settingNames(tag) {
			add("weir", "WEIR_"+strings.ToUpper(name), tag)
		}
	}
	for _, tag := range settingTags(l, "watchdog") {
		for _, name := range settingNames(tag) {
			if watchdogReads(name) {
				add("fwatchdog", name, tag)
			}
			if upper := "WATCHDOG_" + strings.ToUpper(name); watchdogReads(upper) {
				today.add("fwatchdog %s", upper)
			}
		}
	}
	cfg, _ := watchdog.FromEnv([]string{"jwt_auth=true", "OPENFAAS_NAME=a", "OPENFAAS_NAMESPACE=b"}, watchdog.ModeInproc)
	if cfg.FunctionName == "a" && cfg.FunctionNamespace == "b" {
		today.add("fwatchdog OPENFAAS_NAME")
		today.add("fwatchdog OPENFAAS_NAMESPACE")
	}
	for _, name := range []string{"observe_port", "observe_drain", "observe_ignore_peers", "observe_ignore_ports", "observe_busy_while_connected"} {
		for _, variable := range []string{name, "WATCHDOG_" + strings.ToUpper(name)} {
			if _, err := observe.FromEnviron([]string{variable + "=\x00"}); err != nil {
				today.add("fwatchdog %s", variable)
			}
		}
	}
	check(t, "testdata/settings.txt", today)
}

// watchdogReads reports whether fwatchdog rejects a value of a variable that no setting accepts.
func watchdogReads(variable string) bool {
	_, err := watchdog.FromEnv([]string{variable + "=\x00"}, watchdog.ModeInproc)
	invalid, ok := errors.AsType[*watchdog.ConfigError](err)
	return ok && invalid.Name == variable
}

// helpEntry matches a flag or a command in the output of -h.
var (
	// helpCommand matches a command in a list, helpFlag the short and the long name of a flag.
	helpCommand = regexp.MustCompile(`(?m)^  ([a-z][a-z-]*)  +[A-Z]`)
	helpFlag    = regexp.MustCompile(`(?m)^  (?:(-[a-z][a-z-]*),?|   )(?: (--[a-z][a-z-]*)|\s)`)
)

// TestReleasedFlags lists the commands and flags that the help of a program names, and that it accepts.
//
//test:slow
func TestReleasedFlags(t *testing.T) {
	t.Parallel()
	weir, fwatchdog, today := programtest.BuildWeir(t), programtest.BuildFwatchdog(t), surface{}
	// accepts runs the program, and records the arguments if it accepts them.
	accepts := func(program, binary string, args []string, more ...string) (output string) {
		ctx, cancel := context.WithTimeout(t.Context(), programtest.WaitTimeout)
		defer cancel()
		cmd := exec.CommandContext(ctx, binary, slices.Concat(args, more)...)
		cmd.Dir, cmd.Env = t.TempDir(), []string{}
		help, err := cmd.CombinedOutput()
		// A flag with a value may reject -h as that.
		if err != nil && !strings.Contains(string(help), `invalid argument "-h"`) {
			return ""
		}
		today.add("%s", strings.Join(append([]string{program}, args...), " "))
		return string(help)
	}
	var visit func(program, binary string, args ...string)
	visit = func(program, binary string, args ...string) {
		help := accepts(program, binary, args, "-h")
		_, flags, _ := strings.Cut(help, "\nFlags:")
		for _, entry := range helpFlag.FindAllStringSubmatch(cmp.Or(flags, help), -1) {
			for _, flag := range entry[1:] {
				if !slices.Contains([]string{"", "-h", "-help", "--help"}, flag) {
					// -h ends the program with 0 after it has accepted the arguments before it. The first -h
					// may be taken as the value of the flag.
					accepts(program, binary, slices.Concat(args, []string{flag}), "-h", "-h")
				}
			}
		}
		_, commands, _ := strings.Cut(help, "Usage:")
		for _, entry := range helpCommand.FindAllStringSubmatch(commands, -1) {
			if !slices.Contains(args, entry[1]) {
				visit(program, binary, slices.Concat(args, entry[1:])...)
			}
		}
	}
	visit("weir", weir)
	accepts("weir", weir, []string{"-version"})
	visit("fwatchdog", fwatchdog)
	check(t, "testdata/flags.txt", today)
}
