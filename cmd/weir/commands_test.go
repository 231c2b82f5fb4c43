package main_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// runArguments runs weir with a setting that the server would reject.
func runArguments(t *testing.T, args ...string) (exitCode int, stdout, stderr string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out, log bytes.Buffer
	cmd := exec.CommandContext(t.Context(), self, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = t.TempDir(), []string{weirMark + "=1", "WEIR_PROVIDER=invalid"}, &out, &log
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), log.String()
}

//test:slow
func TestCommands(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args string
		code int
		want string // in stdout, or with another code than 0 in stderr
	}{
		{"help", 0, "generate"},
		{"-h", 0, "generate"},
		{"--help", 0, "generate"},
		{"help up", 0, "fprocess:"},
		{"help settings", 0, "WEIR_HOLD_TIMEOUT (default 2m)\n    How long"},
		{"version", 0, "Version: "},
		{"-version", 0, "Version: "},
		{"--version up", 0, "Version: "},
		{"completion bash", 0, "complete -o default"},
		{"completion zsh", 0, "#compdef weir"},
		{"completion fish", 0, "complete -c weir"},
		{"__complete gen", 0, "generate\t"},

		{"", 1, `WEIR_PROVIDER="invalid"`},
		{"genrate", 1, `unknown command "genrate": did you mean generate?`},
		{"stauts -o json", 1, "did you mean status?"},
		{"stauts --help", 1, "did you mean status?"},
		{"help genrate", 1, "did you mean generate?"},
		{"completion bsh", 1, "did you mean bash"},
		{"--verison", 2, "did you mean --version?"},
		{"generate --namspace a", 2, "did you mean --namespace?"},
		{"up -f", 2, "see weir up --help"},
		{"inject -- -only", 1, "open -only:"},
	} {
		code, got, other := runArguments(t, strings.Fields(c.args)...)
		if c.code != 0 {
			got, other = other, got
		}
		if code != c.code || !strings.Contains(got, c.want) || other != "" && !strings.HasPrefix(c.args, "__") {
			t.Errorf("weir %s: exit code %d, want %d and %q in:\n%s\nthe other stream: %q", c.args, code, c.code, c.want, got, other)
		}
	}
}

// TestHelpStandsAlone: an installed program comes without docs/.
//
//test:slow
func TestHelpStandsAlone(t *testing.T) {
	t.Parallel()
	_, help, _ := runArguments(t, "help")
	_, list, _ := strings.Cut(help, "Usage:")
	list, _, _ = strings.Cut(list, "Additional Commands:")
	commands := regexp.MustCompile(`(?m)^  ([a-z]+)  +[A-Z]`).FindAllStringSubmatch(list, -1)
	if len(commands) < 3 || strings.Contains(help, "docs/") {
		t.Fatalf("want commands, and no page of the docs, in:\n%s", help)
	}
	for _, command := range commands {
		if _, help, _ := runArguments(t, "help", command[1]); !strings.Contains(help, "Examples:") || strings.Contains(help, "docs/") {
			t.Errorf("want examples, and no page of the docs, in:\n%s", help)
		}
	}
}
