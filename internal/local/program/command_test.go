package program

import (
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/host/process"
)

func FuzzCommandLine(f *testing.F) {
	f.Add("it's", "")
	f.Add("a \"b\"\n\\", "$HOME *")
	f.Fuzz(func(t *testing.T, a, b string) {
		got, err := process.SplitCommand(commandLine([]string{a, b}))
		if !strings.Contains(a+b, "\x00") && !slices.Equal(got, []string{a, b}) {
			t.Errorf("got %q, %v", got, err)
		}
	})
}
