package program

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/local/stack"
)

func TestFunctionThatIsNotBuilt(t *testing.T) {
	for keys, want := range map[string]string{
		"lang: node, handler: ./f": "s.yml:1: f: no fprocess: only weir up builds a function from lang and handler",
		"lang: node":               "s.yml:1: f: no fprocess: for weir up to build the function, it needs both lang and handler",
		"handler: ./f":             "it needs both lang and handler",
	} {
		_, err := Load(func() (*stack.File, error) {
			return stack.Parse([]byte("functions: {f: {"+keys+"}}"), "s.yml", stack.Options{})
		}, "default")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", keys, err, want)
		}
	}
}
