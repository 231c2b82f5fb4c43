package cli

import (
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

func TestDefaultName(t *testing.T) {
	for program, want := range map[string]string{"flask": "my-shop", ".venv/bin/python3.12": "my-shop", "./manage.py": "my-shop", "./bin/Web_API": "web-api", "./ü": "app"} {
		if got := defaultFunctionName(program, "/home/me/My Shop", true); got != want {
			t.Errorf("%s: got %q, want %q", program, got, want)
		}
	}
	if got := defaultFunctionName("wc", "/home/me", false); got != "wc" {
		t.Errorf("got %q", got)
	}
}

func FuzzDefaultName(f *testing.F) {
	f.Add("./-a.b", "/")
	f.Fuzz(func(t *testing.T, program, dir string) {
		name := defaultFunctionName(program, dir, true)
		if ref, err := function.ParseRef(name, "default"); err != nil || ref.Name != name {
			t.Errorf("%q: %v", name, err)
		}
	})
}
