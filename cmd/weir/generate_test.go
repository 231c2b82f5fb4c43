package main_test

import (
	"bytes"
	"errors"
	"flag"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	appsv1 "k8s.io/api/apps/v1"
	kubeyaml "sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "write the golden files")

// generate runs weir generate in a directory.
func generate(t *testing.T, dir string, args ...string) (exitCode int, stdout, stderr string) {
	t.Helper()
	return runIn(t, dir, append([]string{"generate"}, args...)...)
}

// runIn runs a command of weir that needs no server.
func runIn(t *testing.T, dir string, args ...string) (exitCode int, stdout, stderr string) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	var out, log bytes.Buffer
	cmd := exec.Command(self, args...)
	// An invalid setting does not matter.
	cmd.Dir, cmd.Env = dir, []string{weirMark + "=1", "WEIR_PROVIDER=invalid", "REGISTRY=example.test"}
	cmd.Stdout, cmd.Stderr = &out, &log
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), out.String(), log.String()
}

const generateDir = "testdata/generate"

func TestGenerate(t *testing.T) {
	t.Parallel()
	code, got, log := generate(t, generateDir)
	if code != 0 || log != "" {
		t.Fatalf("exit code %d: %s", code, log)
	}
	golden := filepath.Join(generateDir, "objects.yaml")
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("not as in %s (-update rewrites it):\n%s", golden, got)
	}
}

//test:slow
func TestGenerateOptions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ args, want, unwanted string }{
		{"-f stack.yml --filter fig*", "name: figlet\n", "name: resize\n"},
		{"--yaml stack.yml --regex ^r", "name: resize\n", "name: figlet\n"},
		{"--namespace team", "namespace: team\n", "namespace: images\n"},
		{"--weir-url http://weir.system:80/", "value: http://weir.system:80\n", "http://weir:8080"},
		{"--weir-url=", "OPENFAAS_NAME", "WEIR_GATEWAY_URL"},
		{"--restricted", "runAsUser: 12000\n", "allowPrivilegeEscalation: true"},
		{"-n team", "namespace: team\n", "namespace: images\n"},
		{"--read-template=false", "name: resize\n", "node index.js"},
	} {
		code, out, log := generate(t, generateDir, strings.Fields(c.args)...)
		if code != 0 || !strings.Contains(out, c.want) || strings.Contains(out, c.unwanted) {
			t.Errorf("%s: exit code %d, expected %q and not %q\n%s%s", c.args, code, c.want, c.unwanted, out, log)
		}
	}
}

func TestGenerateUsesLastValueOfRepeatedKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{
		"stack.yaml": "provider: {name: openfaas}\nfunctions: {a: {image: a, environment_file: [env.yml]}}",
		"env.yml":    "environment: {color: red, color: green}",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if code, out, log := generate(t, dir); code != 0 || !strings.Contains(out, "value: green\n") {
		t.Errorf("exit code %d, expected 0 and the value green\n%s%s", code, out, log)
	}
}

func TestGenerateAcceptsRepeatedKeyInTemplate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"stack.yaml":               {Data: []byte("functions: {a: {image: a, lang: sh}}")},
		"template/sh/template.yml": {Data: []byte("fprocess: first\nfprocess: last\n")},
	}); err != nil {
		t.Fatal(err)
	}
	if code, out, log := generate(t, dir); code != 0 || !strings.Contains(out, "value: last\n") {
		t.Errorf("exit code %d, expected 0 and the value last\n%s%s", code, out, log)
	}
}

// As for weir up, the template only provides the command that the stack file does not set.
func TestGenerateKeepsFprocessOfEnvironment(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.CopyFS(dir, fstest.MapFS{
		"stack.yaml":               {Data: []byte("functions: {a: {image: a, lang: sh, environment: {fprocess: own}}}")},
		"template/sh/template.yml": {Data: []byte("fprocess: template")},
	}); err != nil {
		t.Fatal(err)
	}
	if code, out, log := generate(t, dir); code != 0 || !strings.Contains(out, "value: own\n") {
		t.Errorf("exit code %d, expected 0 and the value own\n%s%s", code, out, log)
	}
}

// TestGenerateErrors: after an error, nothing is printed that kubectl could apply.
//
//test:slow
func TestGenerateErrors(t *testing.T) {
	t.Parallel()
	const head = "provider: {name: openfaas}\n"
	for _, c := range []struct {
		stack, args string
		code        int
		want        []string
	}{
		{"", "", 1, []string{"neither stack.yaml nor stack.yml exists in this directory: name the stack file with -f"}},
		{"", "-f other.yml", 1, []string{"other.yml: no such file"}},
		{"", "stack.yml", 1, []string{`unexpected argument "stack.yml": use -f`}},
		{"", "--files x", 2, []string{"unknown flag: --files: see weir generate --help"}},
		{"functions: [", "", 1, []string{"stack.yaml:1: invalid YAML: "}},
		{"functions: {}", "", 1, []string{"stack file stack.yaml contains no functions"}},
		{head, "", 1, []string{"stack.yaml: no functions"}},
		{head + "functions: {a: {image: a}}", "--filter b", 1, []string{"no functions matching"}},
		{head + "functions: {a: {image: a, lang: go}}", "", 1, []string{"stack.yaml:2: function \"a\": open template/go/template.yml: no such file or directory: run faas-cli template pull"}},
		{head + "functions: {a: {image: a, environment_file: [env.yml]}}", "", 1, []string{"environment_file: open env.yml: no such file"}},
		{head + "functions: {a: {image: a}, B: {image: b}, c: {}}", "", 1, []string{`invalid function "B": name "B": `, `stack.yaml:2: function "c" has no image`}},
		{"functions:\n a:\n  image: a\n  labels:\n   b: c d\n  secrets:\n  - ok\n  - Key", "", 1, []string{`stack.yaml:5: invalid function "a": label b="c d"`, `stack.yaml:8: invalid function "a": secret "Key"`}},
		{"functions:\n a:\n  image: a b\n  labels:\n   faas_function: f", "", 1, []string{`stack.yaml:3: invalid function "a": image "a b:latest"`, `stack.yaml:5: invalid function "a": label faas_function "f"`}},
		{"functions:\n a:\n  image: a\n  limits:\n   cpu: 1\n   memory: -1", "", 1, []string{"stack.yaml:6: "}},
		{"functions:\n a:\n  image: a\n  limits:\n   memory: 40m", "", 1, []string{`stack.yaml:5: a.limits.memory "40m": m means thousandths`}},
	} {
		dir := t.TempDir()
		if c.stack != "" {
			if err := os.WriteFile(filepath.Join(dir, "stack.yaml"), []byte(c.stack), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		code, out, log := generate(t, dir, strings.Fields(c.args)...)
		if code != c.code || out != "" {
			t.Errorf("%s %s: exit code %d, expected %d, and printed %q", c.stack, c.args, code, c.code, out)
		}
		expectLines(t, log, c.want...)
	}
}

// TestGenerateWarnings: mistakes that faas-cli ignores are named, and the objects are still printed.
// The file may come from a URL.
func TestGenerateWarnings(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.FileServerFS(fstest.MapFS{"s.yml": {Data: []byte(
		"functions:\n  a:\n    image: a\n    lang: node\n    enviroment: {}\n    labels:\n      weir/zero: ture\n  b: {image: b, fprocess: serve $PORT, annotations: {topic: t, weir/target: 5}}\n")}}))
	defer server.Close()
	code, out, log := generate(t, t.TempDir(), "-f", server.URL+"/s.yml?token=secret")
	if code != 0 || !strings.Contains(out, "kind: Deployment") {
		t.Errorf("exit code %d\n%s%s", code, out, log)
	}
	expectLines(t, log, "/s.yml:5: a.enviroment: unknown key", `/s.yml:7: label: weir/zero="ture"`, "/s.yml:8: b.fprocess: weir replaces $PORT only on this machine",
		"/s.yml:8: b: weir itself makes no calls for the annotation topic", "/s.yml:8: b: weir/target counts requests per second")
	if code, _, log := generate(t, t.TempDir(), "-f", server.URL+"/none.yml"); code != 1 || !strings.Contains(log, "status 404") {
		t.Errorf("exit code %d: %s", code, log)
	}
}

func TestGenerateKeepsValuesAsTheyAreWritten(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]string{
		"pa$$word": "pa$$$$word", "$(CC) -c": "$$(CC) -c", "$$(A)$": "$$$$(A)$", "5$ $HOME": "5$ $HOME",
		"a\x7fb\u0092c\uffff": "a\x7fb\u0092c\uffff", "a\u0085b": "a\u0085b", "a\u0085b\nc": "a\u0085b\nc",
	} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, fstest.MapFS{
			"stack.yaml": {Data: []byte("functions: {f: {image: a, environment_file: [.env]}}")},
			".env":       {Data: []byte("A='" + value + "'")},
		}); err != nil {
			t.Fatal(err)
		}
		_, out, log := generate(t, dir)
		var deployment appsv1.Deployment
		if err := kubeyaml.Unmarshal([]byte(out), &deployment); err != nil || log != "" {
			t.Errorf("%q: %v: %s", value, err, log)
		} else if got := deployment.Spec.Template.Spec.Containers[0].Env[0].Value; got != want {
			t.Errorf("%q: got %q, want %q", value, got, want)
		}
	}
}
