package local

import (
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/process"
)

func FuzzParseReport(f *testing.F) {
	for _, text := range []string{"forwarding requests to the handler at [::1]:80; it also", "not ready after 5s: x", "stderr: address already in use"} {
		f.Add("2026/01/02 03:04:05 " + text)
	}
	f.Fuzz(func(t *testing.T, line string) {
		if r := parseReport(line); r.port < 0 || r.port > 65535 || r.port != 0 && r.waited != 0 {
			t.Errorf("%+v", r)
		}
	})
}

func TestOutputOfHandlerIsNoReport(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]int{
		"2026/01/02 03:04:05 forwarding requests to the handler at [::1]:81; it also listens":       81,
		`{"time":"x","level":"INFO","msg":"forwarding requests to the handler at 127.0.0.1:82"}`:    82,
		"2026/01/02 03:04:05 stderr: forwarding requests to the handler at 127.0.0.1:83":            0,
		`{"time":"x","msg":"forwarding requests to the handler at 127.0.0.1:84","stream":"stderr"}`: 0,
	} {
		if got := parseReport(line).port; got != want {
			t.Errorf("%s: got %d, want %d", line, got, want)
		}
	}
}

func FuzzCommandLine(f *testing.F) {
	f.Add("it's", "")
	f.Add("a \"b\"\n\\", "$HOME *")
	f.Fuzz(func(t *testing.T, a, b string) {
		got, err := process.Split(commandLine([]string{a, b}))
		if !strings.Contains(a+b, "\x00") && !slices.Equal(got, []string{a, b}) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
