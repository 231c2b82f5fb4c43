package cli

import (
	"strings"
	"testing"

	"github.com/spf13/pflag"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

func parseRun(t *testing.T, line string) (*runFlags, *stack.Function, error) {
	t.Helper()
	contract.UseFlagNamesInMessages(true)
	defer contract.UseFlagNamesInMessages(false)
	f, flags := new(runFlags), pflag.NewFlagSet("run", pflag.ContinueOnError)
	f.register(flags)
	if err := flags.Parse(strings.Fields(line)); err != nil {
		t.Fatal(err)
	}
	fn, _, err := f.toFunction([]string{"server"}, "/shop")
	return f, fn, err
}

func TestRunErrorsNameTheFlag(t *testing.T) {
	for line, want := range map[string]string{
		"-e kill_grace":                                `--env "kill_grace": expected NAME=VALUE`,
		"-e kill_grace=soon":                           `--env "kill_grace=soon": expected seconds`,
		"-e WATCHDOG_MAX_BODY=big":                     `--env "WATCHDOG_MAX_BODY=big": expected`,
		"-e upstream_url=ftp://x":                      `--env "upstream_url=ftp://x": expected`,
		"-e kill_grase=1":                              `--env "kill_grase": fwatchdog has no such setting; did you mean kill_grace?`,
		"--light-requests jobs":                        `--light-requests "jobs": expected a list`,
		"--fair-queue on --max-inflight 1":             `--fair-queue "on": expected address`,
		"--fair-queue address":                         `--fair-queue="address": expected --max-inflight to be set`,
		"-e max_queue=3":                               `--env "max_queue=3": expected --max-inflight to be set`,
		"-e port=3000":                                 "use --port or --server-port",
		"-e fprocess=cat":                              "use the command after --",
		"-e weir/max=2":                                "use --label",
		"-e mode=streaming --mode http":                `--env "mode=streaming" contradicts --mode`,
		"-e exec_timeout=5 --timeout 1m":               "contradicts --timeout",
		"-e PORT=3000 --server-port 4000":              `--env "PORT=3000": expected`,
		"--ready-path health":                          `--ready-path="health": expected`,
		"--mode static":                                "expected no command",
		"-l weir/max":                                  `--label "weir/max": expected NAME=VALUE`,
		"-l weir/max=many":                             `--label "weir/max=many": expected a whole number`,
		"-l weir/zero-aftr=1m":                         `--label "weir/zero-aftr=1m": expected the key weir/zero-after`,
		"-l kill_grace=1m":                             "use --env",
		"-l com.openfaas.scale.max=2 --max-replicas 3": "--label com.openfaas.scale.max contradicts --max-replicas",
		"-l weir/zero-after=2m --idle 1m":              "contradicts --idle",
	} {
		if _, _, err := parseRun(t, line); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", line, err, want)
		}
	}
}

// Without a maximum, the local provider runs one copy of a server.
func TestRunSetsAMaximumOnlyOnRequest(t *testing.T) {
	for line, want := range map[string]bool{
		"": false, "--max-inflight 4": false, "--max-inflight auto": false, "--sessions 1m": false,
		"--max-replicas 20": true, "-l weir/max=3": true, "-l com.openfaas.scale.max=3": true, "--max-replicas 3 -l weir/max=3": true,
	} {
		_, fn, err := parseRun(t, line)
		if err != nil {
			t.Fatalf("%s: %v", line, err)
		}
		key := function.SpecSources{Annotations: fn.Annotations, Labels: fn.Labels}.EffectiveKey("weir/max")
		if got := key != ""; got != want {
			t.Errorf("%s: a maximum is set: %t, want %t", line, got, want)
		}
	}
}

func TestRunTakesTheLabelsOfOneMachine(t *testing.T) {
	if _, _, err := parseRun(t, "-l weir/listen=8090"); err != nil {
		t.Error(err)
	}
}

func TestRunNotesInheritedSettings(t *testing.T) {
	for line, want := range map[string]int{"": 1, "--max-inflight 2": 0, "-e max_inflight=2": 0} {
		f, _, _ := parseRun(t, line)
		f.recordInheritedSettings([]string{"max_inflight=1", "PORT=3000", "HOME=/"})
		if len(f.notes) != want {
			t.Errorf("%q: got the notes %q, want %d", line, f.notes, want)
		}
	}
}
