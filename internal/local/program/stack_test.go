package program

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/local/stack"
)

var update = flag.Bool("update", false, "rewrite the golden files")

const stackDir = "../../../testdata/stacks"

func parseStack(text []byte, path, namespace string) (*Stack, error) {
	return Load(func() (*stack.File, error) { return stack.Parse(text, path, stack.Options{}) }, namespace)
}

func readStack(path, namespace string) (*Stack, error) {
	return Load((&stack.Reader{Path: path}).Read, namespace)
}

// checkGolden compares text with a golden file.
func checkGolden(t *testing.T, name, text string) {
	t.Helper()
	path := filepath.Join(stackDir, name)
	if *update {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if text != string(want) {
		t.Errorf("%s differs; use -update to rewrite it. Got:\n%s", path, text)
	}
}

// The error lists all mistakes.
func TestInvalidStacks(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"faulty", "types"} {
		text, err := os.ReadFile(filepath.Join(stackDir, name+".yaml"))
		if err != nil {
			t.Fatal(err)
		}
		if _, err = parseStack(text, name+".yaml", "default"); err == nil {
			t.Fatalf("%s: got no error", name)
		}
		checkGolden(t, name+".txt", err.Error()+"\n")
	}
}

func TestFullStack(t *testing.T) {
	t.Parallel()
	s, err := readStack(filepath.Join(stackDir, "full.yaml"), "default")
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	for _, d := range s.Functions {
		fmt.Fprintf(&b, "%s: image %s, process %q, address %q, grace %s\n", d.Ref, d.Info.Image, d.Info.EnvProcess, d.Addr, d.Grace)
		fmt.Fprintf(&b, "  %s %v min %d max %d target %g zero %t after %s\n", d.Spec.Type, d.InvalidSettings, d.Spec.Min, d.Spec.Max, d.Spec.Target, d.Spec.ScaleToZero, d.Spec.ZeroAfter)
		if d.Addr == "" {
			for _, entry := range sortedEnv(environ([]string{"PATH=/bin", "HOME=/h", "LANG=C", "TZ=UTC", "USER=u", "WEIR_STACK=s"}, d.environment, validationPorts)) {
				fmt.Fprintf(&b, "    %s\n", entry)
			}
		}
	}
	for _, note := range s.Notes {
		fmt.Fprintf(&b, "note: %s\n", note)
	}
	checkGolden(t, "full.txt", b.String())
}

func TestSampleStackIsValid(t *testing.T) {
	t.Parallel()
	s, err := readStack("../../../testdata/stack.yaml", "default")
	if err != nil {
		t.Fatal(err)
	}
	if len(s.Notes) != 0 || len(s.Functions) != 3 {
		t.Errorf("got %d functions and notes %v, want 3 and none", len(s.Functions), s.Notes)
	}
	for _, d := range s.Functions {
		if len(d.InvalidSettings) != 0 || !d.Spec.ScaleToZero {
			t.Errorf("%s: got invalid settings %v, scale to zero %t", d.Ref, d.InvalidSettings, d.Spec.ScaleToZero)
		}
	}
}

// Functions of SlimFaas have its defaults, all others have those of weir.
func TestDefaults(t *testing.T) {
	t.Parallel()
	for annotation, max := range map[string]int{"weir/min: '1'": function.DefaultMaxReplicas, "SlimFaas/Function: 'true'": 1, "SlimFaas/Function: 'false'": function.DefaultMaxReplicas} {
		s, err := parseStack([]byte("functions: {a: {fprocess: cat, annotations: {"+annotation+"}}}"), "f", "default")
		if err != nil {
			t.Fatal(err)
		}
		spec := s.Functions[0].Spec
		if spec.Type != function.ScaleTypeCapacity || spec.ScaleToZero != (max == 1) || spec.Max != max {
			t.Errorf("%s: got %+v, want max %d", annotation, spec, max)
		}
	}
}

func TestZeroByte(t *testing.T) {
	t.Parallel()
	if _, err := parseStack([]byte(`functions: {a: {fprocess: "c\0at"}}`), "f", "default"); err == nil || !strings.Contains(err.Error(), "zero byte") {
		t.Error(err)
	}
}

func TestExpandPort(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"": "", "$": "$", "$$": "$$", "$PORT": "7", "${PORT}": "7", "${PORT": "${PORT", "$PORTS": "$PORTS", "$PORT_A": "$PORT_A",
		"a$PORT:b": "a7:b", "$PORT$PORT": "77", "$${PORT}": "$7", "$HOME/$PORT": "$HOME/7", "PORT": "PORT", "$port": "$port",
	} {
		if got := ExpandPort(text, 7); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}

func FuzzStack(f *testing.F) {
	for _, name := range []string{"full.yaml", "faulty.yaml", "../stack.yaml"} {
		text, err := os.ReadFile(filepath.Join(stackDir, name))
		if err != nil {
			f.Fatal(err)
		}
		f.Add(text)
	}
	f.Add([]byte("functions: {a: {url: 'http://[::1]:80'}}"))
	f.Add([]byte("functions: &a\n  b: *a\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		s, err := parseStack(text, "f.yaml", "default")
		if err != nil {
			for line := range strings.SplitSeq(err.Error(), "\n") {
				if line == "" {
					t.Errorf("got an empty line in the error %q", err)
				}
			}
			return
		}
		names := map[function.Ref]bool{}
		for _, d := range s.Functions {
			if _, err := function.ParseRef(d.Ref.String(), "x"); err != nil || names[d.Ref] {
				t.Errorf("got the invalid or duplicate name %v", d.Ref)
			}
			names[d.Ref] = true
			if d.Spec.Min < 1 || d.Spec.Max < d.Spec.Min {
				t.Errorf("got invalid limits %+v", d.Spec)
			}
			if d.Addr == "" && d.Grace <= 0 {
				t.Errorf("%s: got grace %v, want more than 0", d.Ref, d.Grace)
			}
			for _, entry := range sortedEnv(environ(nil, d.environment, validationPorts)) {
				if strings.ContainsRune(entry, 0) || strings.HasPrefix(entry, "=") {
					t.Errorf("got invalid variable %q", entry)
				}
			}
			for name := range maps.Keys(d.environment) {
				if name == "" || strings.Contains(name, "=") {
					t.Errorf("got invalid variable name %q", name)
				}
			}
		}
	})
}

// TestDirectory: the working directory of replicas is relative to the stack file.
func TestDirectory(t *testing.T) {
	t.Parallel()
	const text = "functions:\n  a: {fprocess: cat}\n  b: {fprocess: cat, directory: sub}\n  c: {fprocess: cat, directory: /other}\n"
	s, err := parseStack([]byte(text), "/project/stack.yaml", "default")
	if err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"/project", "/project/sub", "/other"} {
		if got := s.Functions[i].Directory; got != want {
			t.Errorf("%s: %s, want %s", s.Functions[i].Ref, got, want)
		}
	}
}
