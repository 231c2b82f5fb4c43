package stack

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"syscall"
	"testing"
	"unicode"
	"unicode/utf16"

	faascli "github.com/openfaas/faas-cli/stack"
)

var testVariables = map[string]string{"SET": "value", "LINES": "a: b\n- ${SET} # c", "PORT": "80", "OWN": "outer", "YES": "yes"}

func options(cluster bool) Options {
	return Options{Cluster: cluster, LookupEnv: func(name string) (string, bool) {
		value, ok := testVariables[name]
		return value, ok
	}}
}

func write(t *testing.T, path, text string) string {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func inUTF16(text string, bigEndian bool) string {
	var data []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		if bigEndian {
			unit = unit>>8 | unit<<8
		}
		data = append(data, byte(unit), byte(unit>>8))
	}
	return string(data)
}

// All of these files mean the same, here and on a cluster, without a warning.
func TestFormsOfAFile(t *testing.T) {
	const head = "functions:\n  f:\n    fprocess: cat\n    environment:\n"
	const plain = head + "      a: 1.10\n      b: 0123 ü=x\n"
	for name, text := range map[string]string{
		"plain": plain, "BOM": "\ufeff" + plain, "CRLF": strings.ReplaceAll(plain, "\n", "\r\n"), "CR": strings.ReplaceAll(plain, "\n", "\r"),
		"UTF-16": inUTF16("\ufeff"+plain, false), "UTF-16BE": inUTF16("\ufeff"+plain, true),
		"old provider": "provider: {name: faas, network: func_functions}\nversion: 1.0\n" + plain,
		"markers":      "---\n" + plain + "---\n",
		"Compose":      head + "      - a=1.10\n      - b=0123 ü=x\n",
		"list of keys": head + "      - a: 1.10\n      - b: 0123 ü=x\n",
		"Kubernetes":   head + "      - {name: a, value: 1.10}\n      - {value: 0123 ü=x, name: b}\n",
		"merges":       "x-a: &a {a: 1.10, b: no}\ndefaults: &b {a: no}\n" + head + "      <<: [*a, *b]\n      b: 0123 ü=x\n",
		"alias":        "x-f: &f {fprocess: cat, environment: {a: 1.10, b: 0123 ü=x}}\nfunctions: {f: *f}",
		"JSON":         `{"functions": {"f": {"fprocess": "cat", "environment": {"a": 1.10, "b": "0123 ü=x"}}}}`,
		"variables":    "functions: {${NAME:-f}: {fprocess: ${C:-'cat'}, environment: {a: ${A:-1.10}, b: 0123 ü=x}}}",
	} {
		for _, cluster := range []bool{false, true} {
			file, err := Parse([]byte(text), "f.yml", options(cluster))
			if err != nil || len(file.Warnings) > 0 {
				t.Errorf("%s: %v %v", name, err, file)
			} else if f := file.Functions[0]; f.Name != "f" || f.Fprocess != "cat" || !maps.Equal(f.Environment, map[string]string{"a": "1.10", "b": "0123 ü=x"}) {
				t.Errorf("%s: got %+v", name, f)
			}
		}
	}
}

func TestVariables(t *testing.T) {
	for _, c := range []struct{ key, text, local, cluster, warning string }{
		{"v", "${SET}-${NONE:-a b}-${NONE:-${SET}}-${SET^^}", "value-a b-value-VALUE", "", ""},
		{"v", "${LINES}", testVariables["LINES"], "", ""},
		{"v", `$SET $5 a\\b $${SET} ${SET`, `$SET $5 a\\b ${SET} ${SET`, "", ""},
		{"v", "a${NONE}", "a", "", "f.yml:5: f.environment.v: the variable NONE is not set"},
		{"v", "${server.port}", "${server.port}", "", "stays as it is"},
		{"v", "${SET:3:-9}", "${SET:3:-9}", "", "stays as it is"},
		{"v", "pa$$word", "pa$$word", "pa$word", "$$ stays"},
		{"v", "$PORT ${PORT} ${PORT:-1}", "$PORT ${PORT} ${PORT}", "$PORT 80 80", ""},
		{"fprocess", "echo ${SET} ${OWN} ${NONE:-}", "echo value outer ", "", ""},
		{"fprocess", "sh -c 'echo $HOME ${NONE} ${1:-a} ${Http_Query:-b} ${f%.*} ${SET} ${NONE:-c}'", "sh -c 'echo $HOME ${NONE} ${1:-a} ${Http_Query:-b} ${f%.*} value c'", "", ""},
		{"fprocess", "bash -ec 'echo $$ ${OWN} ${PORT}'", "bash -ec 'echo $$ ${OWN} ${PORT}'", "bash -ec 'echo $ outer 80'", ""},
		{"fprocess", "sh -c 'read a SET; x=1; echo ${SET} ${x:-2}'", "sh -c 'read a SET; x=1; echo ${SET} ${x:-2}'", "sh -c 'read a SET; x=1; echo value ${x:-2}'", ""},
		{"fprocess", "node -e 'f(x => `${x} ${x.y}`)'", "node -e 'f(x => `${x} ${x.y}`)'", "", ""},
	} {
		for cluster, want := range map[bool]string{false: c.local, true: c.cluster} {
			if want == "" {
				want = c.local
			}
			text := fmt.Sprintf("functions:\n f:\n  environment:\n   OWN: inner\n   %s: %q\n", c.key, c.text)
			file, err := Parse([]byte(text), "f.yml", options(cluster))
			if err != nil {
				t.Fatal(err)
			}
			warnings := strings.Join(file.Warnings, "\n")
			if got := file.Functions[0].Environment[c.key]; got != want || !cluster && (!strings.Contains(warnings, c.warning) || c.warning == "" && warnings != "") {
				t.Errorf("%s, cluster %t: got %q and %q, want %q and %q", c.text, cluster, got, warnings, want, c.warning)
			}
		}
	}
}

// Only an interpreter's own option begins a script. The options of a program that it runs do not.
func TestWhatIsAScript(t *testing.T) {
	for command, isScript := range map[string]bool{
		"sh -c": true, "/bin/bash -lc": true, "bash -euo pipefail -c": true, "env A=b dash -e -c": true, "sh -ce": true,
		"python3.13 -u -W ignore -c": true, "node --input-type=module -e": true, "node -r esm --eval": true, "node -p": true,
		"perl -Mstrict -pe": true, "perl -E": true, "ruby -r json -e": true, "php -d a=b -r": true, `"sh" "-c"`: true,
		"bash --rcfile rc -c": true, "node --require esm -e": true,

		"python3 app.py -c": false, "python3 -m gunicorn -c": false, "python3 -m flask run -p": false, "node server.js -p": false,
		"node -r dotenv/config app.js": false, "bash -e start.sh": false, "./start.sh -c": false, "php -c php.ini": false,
	} {
		file, err := Parse(fmt.Appendf(nil, "functions:\n f:\n  environment: {OWN: inner}\n  fprocess: %q\n", command+" ${OWN}"), "f.yml", options(false))
		if err != nil {
			t.Fatal(err)
		}
		if got := file.Functions[0].Fprocess; strings.HasSuffix(got, "${OWN}") != isScript {
			t.Errorf("got %q, want script %t", got, isScript)
		}
	}
}

// What faas-cli accepts means the same to weir generate.
func TestSameAsFaasCLI(t *testing.T) {
	for name, value := range testVariables {
		t.Setenv(name, value)
	}
	const text = `provider: {name: openfaas}
x-base: &base {lang: go, limits: {memory: 20Mi}, secrets: [a, "${SET}", ${NONE}]}
functions:
  f-${SET}:
    <<: *base
    image: ${REGISTRY:-example.com:5000}/f:${SET:0:3}
    fprocess: serve --port ${PORT} ${NONE} "${OWN}"
    readonly_root_filesystem: ${YES}
    environment: {OWN: 1e3, empty: , "null": ~, hash: $$2a$$10, bytes: !!binary aGk=}
    labels:
      a: ${NONE:-"1"}
      b: ${SET/al/AL}
    annotations: ${NONE}
`
	theirs, err := faascli.ParseYAMLData([]byte(text), "", "", true)
	if err != nil {
		t.Fatal(err)
	}
	file, err := Parse([]byte(text), "f.yml", Options{Cluster: true, LookupEnv: os.LookupEnv})
	if err != nil {
		t.Fatal(err)
	}
	f, g := file.Functions[0], theirs.Functions["f-value"]
	got := []any{f.Name, f.Lang, f.Image, f.Fprocess, f.ReadOnlyRootFilesystem, f.Environment, f.Labels, f.Secrets, f.Limits.Memory}
	want := []any{"f-value", g.Language, g.Image, g.FProcess, g.ReadOnlyRootFilesystem, g.Environment, *g.Labels, g.Secrets, g.Limits.Memory}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %q\nwant %q", got, want)
	}
}

func TestMessages(t *testing.T) {
	const head = "functions:\n  f:\n"
	const nowhere, local, cluster, both = 0, 1, 2, 3 // where it is an error, not a warning
	for _, c := range []struct {
		text, want string
		fails      int
	}{
		{"", "f.yml: no functions", both},
		{"# nothing\n", "f.yml: no functions", both},
		{"- a\n", "f.yml:1: the file: expected functions:", both},
		{"functions: [a]\n", "f.yml:1: functions: expected NAME:", both},
		{head + "    labels: [\n", "f.yml:3: invalid YAML", both},
		{head + "    lang: a\n    labels:\n      a: b\n     c: d\n    image: a\n", "f.yml:6: invalid YAML: did not find expected key; check the indentation", both},
		{head + "    labels: {a: ${A}}\n   image: a\n  g:\n", "f.yml:4: invalid YAML", both},
		{head + "    lang: a\n    image: \"a\n    handler: b\n", "f.yml:4: invalid YAML", both},
		{head + "    lang: a\n    fprocess: \"./my app\" -n\n", "f.yml:4: invalid YAML: did not find expected key; check the indentation, and put a value with special characters in single quotes", both},
		{head + "    annotations:\n      schedule: */5 * * * *\n", "f.yml:4: invalid YAML: did not find expected alphabetic or numeric character; check", both},
		{head + "    annotations:\n      schedule: @daily\n", "f.yml:4: invalid YAML: found character that cannot start", both},
		{head + "    secrets:\n    - *a\n    image: a\n", "f.yml:4: invalid YAML: unknown anchor 'a' referenced", both},
		{head + "    fprocess: \"grep \\d\"\n", "f.yml:3: invalid YAML: found unknown escape character", both},
		{head + "    environment:\n      a: !secret\n", "f.yml:4: f.environment.a: YAML drops a first word that begins with !", nowhere},
		{head + "    environment:\n      a: &secret\n", "f.yml:4: f.environment.a: YAML drops a first word that begins with &", nowhere},
		{head + "\timage: a\n", `line 3 has the character '\t'`, both},
		{head + "  \u00a0\u00a0image: a\n", `f.yml:3: the key "\u00a0\u00a0image" has an invisible character`, both},
		{head + "    image:\u00a0a\n", `found the text "image:\u00a0a"`, both},
		{head + "    image:\u00a0a\n    lang: b\n", `line 3 has the character '\u00a0'`, both},
		{head + "    image:a\n", "a colon needs a space", both},
		{head + "    fprocess: “echo a: b”\n", "line 3 has the character '“'", both},
		{head + "    labels:\n      a: “true”\n", "f.yml:4: f.labels.a: the value has the character '“'", nowhere},
		{head + "    fprocess: tr\u00a0a b\n", "f.yml:3: f.fprocess: the value has the character '\\u00a0'", nowhere},
		{inUTF16(head, false), "f.yml:1: the line has a NUL byte", both},
		{head + "    image: \xe4\n", "f.yml:3: the text is not in UTF-8", both},
		{"```yaml\n" + head + "```\n", "f.yml:1: invalid YAML: found character that cannot start", both},
		{head + "    labels: {\"weir/\\e\": a}\n", "f.yml:3: the key \"weir/\\x1b\" has an invisible character", both},
		{head + "\x1a", "line 3 has the character '\\x1a'", both},
		{head + "    lang: a\n    lang: b\n", "f.yml:4: f.lang is already defined in line 3", both},
		{head + "    labels:\n      a: {b: c}\n", "f.yml:4: f.labels.a: expected a single value (in quotes", both},
		{head + "    enviroment:\n      a: b\n", "f.yml:3: f.enviroment: unknown key; did you mean environment?", local},
		{head + "    labels:\n    weir/zero: true\n", "f.yml:4: f.weir/zero: unknown key; if it is a label", local},
		{head + "verison: 1\n", "f.yml:3: verison: unknown key; did you mean version?", local},
		{head + "    limits:\n      memroy: 1Gi\n", "f.yml:4: f.limits.memroy: unknown key; did you mean memory?", nowhere},
		{head + "provider:\n  gatway: a\n", "f.yml:4: provider.gatway: unknown key; did you mean gateway?", nowhere},
		{head + "configuration:\n  templates:\n  - sorce: a\n", "f.yml:5: configuration.templates.sorce: unknown key", nowhere},
		{head + "    limits:\n      memory: 40m\n", `f.yml:4: f.limits.memory "40m": `, cluster},
		{head + "    secrets: {a: b}\n", "f.yml:3: f.secrets: expected a single value", cluster},
		{head + "    environment_file: none.yml\n", "f.yml:3: f.environment_file: ", both},
		{head + "    environment_file: /dev/zero\n", "f.yml:3: f.environment_file: /dev/zero is a directory or a device", both},
		{head + "---\nfunctions: {}\n", "only the first YAML document", nowhere},
		{"functions: &a\n  <<: *a\n", "an alias contains itself", both},
	} {
		for _, target := range []int{local, cluster} {
			file, err := Parse([]byte(c.text), "f.yml", options(target == cluster))
			got := fmt.Sprint(err)
			if err == nil {
				got = strings.Join(file.Warnings, "\n")
			}
			if !strings.Contains(got, c.want) || (err != nil) != (c.fails&target != 0) {
				t.Errorf("%q, target %d: got %q, error %t; want %q", c.text, target, got, err != nil, c.want)
			}
		}
	}
}

func TestAliasExpansionIsLimited(t *testing.T) {
	merges := "x-0: &x0 {a: b}\n"
	for i := range 40 {
		merges += fmt.Sprintf("x-%d: &x%d {<<: [*x%d, *x%d], k%d: v}\n", i+1, i+1, i, i, i)
	}
	copies := "x-0: &x40 {a: " + strings.Repeat("a", 500_000) + "}\nfunctions:\n"
	for i := range 200 {
		copies += fmt.Sprintf("  f%d: {environment: *x40}\n", i)
	}
	for _, text := range []string{merges + "functions:\n  f: {environment: *x40}\n", copies} {
		if _, err := Parse([]byte(text), "f", Options{}); err == nil || !strings.Contains(err.Error(), "more than 64 MiB") {
			t.Errorf("%.40s: got %v", text, err)
		}
	}
}

func TestEnvironmentFiles(t *testing.T) {
	dir := t.TempDir()
	write(t, filepath.Join(dir, "a.yml"), "\ufeffenvironment:\r\n  a: first\r\n  a: 010\r\n  b: a.yml\r\n  c: '${SET}'\r\n")
	dotenv := write(t, filepath.Join(dir, ".env"), "# comment\n\nexport b='x # y'\nd=x=y # comment\ne=\nf= # comment\ng=#fff\nh\t=\ti\n")
	path := write(t, filepath.Join(dir, "s.yml"), "functions:\n  f:\n    environment_file: [a.yml, .env]\n    environment: {a: inline, z: inline}\n")
	for _, cluster := range []bool{false, true} {
		file, err := Read(path, options(cluster))
		if err != nil {
			t.Fatal(err)
		}
		f, want := file.Functions[0], map[string]string{"a": "010", "b": "x # y", "c": "${SET}", "d": "x=y", "e": "", "f": "", "g": "#fff", "h": "i", "z": "inline"}
		if !maps.Equal(f.Environment, want) || f.PositionOfVariable("b") != (Position{dotenv, 3}) || f.Directory != dir {
			t.Errorf("got %+v, want %v", f, want)
		}
		if len(file.Warnings) != 1 || !strings.Contains(file.Warnings[0], "a.yml:3: environment.a is already defined in line 2") {
			t.Errorf("got warnings %q", file.Warnings)
		}
	}
}

func TestSpecialFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	large, pipe := write(t, filepath.Join(dir, "large"), ""), filepath.Join(dir, "pipe")
	if err := os.Truncate(large, 3<<30); err != nil {
		t.Fatal(err)
	}
	if err := syscall.Mkfifo(pipe, 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{large: "1 MiB", pipe: "pipe to which nothing", dir: "directory", "/dev/zero": "device", "none.yml": "no such file"} {
		if _, err := Read(path, Options{}); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
			t.Errorf("%s: got %v, want %s", path, err, want)
		}
	}
	go func() { _ = os.WriteFile(pipe, []byte("functions: {a: }"), 0o600) }()
	if file, err := Read(pipe, Options{}); err != nil || len(file.Functions) != 1 {
		t.Errorf("pipe with a writer: %v %v", file, err)
	}
}

func TestFind(t *testing.T) {
	dir := t.TempDir()
	for _, c := range []struct{ name, text, want string }{
		{"compose.yml", "services: {a: {}}\n", ErrNoFile.Error()},
		{"broken.yml", "functions:\n\ta:\n", "broken.yml <nil>"},
		{"shop.yaml", inUTF16("\ufefffunctions: {a: {lnag: b}}", false), "shop.yaml <nil>"},
		{"other.yml", "functions: {a: }", "several stack files"},
		{"stack.yml", "", "stack.yml <nil>"},
	} {
		write(t, filepath.Join(dir, c.name), c.text)
		if got := fmt.Sprintln(Find(dir)); !strings.Contains(got, c.want) {
			t.Errorf("with %s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("x-a: &a {a: b}\nfunctions: {f: {fprocess: sh -c '${A:-${SET:1:2}}', environment: [A=b, {<<: *a}], limits: {memory: 1m}}}", true)
	f.Add("functions:\n  \"\\e\":\n    labels: ${SET//a/b}\n    secrets: [\"${\\e}\"]\n", false)
	f.Fuzz(func(t *testing.T, text string, cluster bool) {
		p := &parser{file: &File{}, inEnvironmentFile: true}
		p.parseEnvironmentFile(decodeText([]byte(text)))
		if strings.Contains(text, "environment_file") {
			return // it would read any file
		}
		file, err := Parse([]byte(text), "f.yml", options(cluster))
		var messages []string
		if err != nil {
			messages = strings.Split(err.Error(), "\n")
		}
		if file != nil {
			messages = append(messages, file.Warnings...)
		}
		for _, message := range messages {
			if !strings.HasPrefix(message, "f.yml:") || strings.ContainsFunc(message, unicode.IsControl) {
				t.Errorf("got the message %q", message)
			}
		}
	})
}
