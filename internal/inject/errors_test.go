package inject

import (
	"crypto/rand"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
)

// badInputs have the line and a part of the message of their errors.
func badInputs() map[string]string {
	bomb := "kind: A\na0: &a0 [x, x]\n"
	for i := range 60 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	return map[string]string{
		"a: b\nc:\n  d: e\n  f: g\n h: i\nj: k\n":       "5: invalid YAML",
		"a: b\nc:\n\td: e\n":                            "3: invalid YAML",
		"a: b: c\nd: e\n":                               "1: invalid YAML",
		"a: b\nc: \"d\ne: f\n":                          "2: invalid YAML",
		"a: b\nc: [d,\n  e]\nf: [g\n":                   "4: invalid YAML",
		"a: &b c\n---\nd: e\nf: *b\ng: h\n":             "4: invalid YAML: unknown anchor",
		"a: b\nc: d\n'a': e\n":                          `3: the key "a" occurs twice`,
		"{\"a\": 1,\n\"a\": 2}":                         `2: the key "a" occurs twice`,
		"{\"a\": 1}\n{\"a\": 1,\n\"b\" 2,\n\"c\": 3}":   "3: invalid JSON",
		"{\"a\": 1,\n\"b\": [":                          "2: invalid JSON",
		"a: b\nc: {{ .Values.c }}\n":                    "2: a key is a mapping; this looks like a template",
		"a: b\n{{- if .Values.c }}\nc: d\n{{- end }}\n": "2: .*looks like a template",
		"a: b\nc: \x00\n":                               "2: .*binary",
		"a: b\nc: \xe9\n":                               "2: .*UTF-8",
		"a: b\nc: \x7f\nd: e\n":                         "2: invalid YAML",
		"a: b\rc: d\r":                                  "1: .*CR alone",
		"a: &a\n  b: *a\n":                              "2: .*inside its own anchor",
		"a:\n  <<: b\n":                                 "2: the value of <<",
		bomb:                                            `1\d: aliases make`,
		"a: b\nc: " + strings.Repeat("[", 1e5):          "2: .*depth",
		"a:\n" + strings.Repeat("- ", 300):              "2: .*nested",
		`{"a":` + strings.Repeat("[", 300) + strings.Repeat("]", 300) + "}":    "1: .*nested",
		strings.Replace(basic, "containers:", "containers: &c", 1) + "x: *c\n": "8: cannot change the value with the anchor &c",
		"hello\n":              "1: found a string",
		"\n[{}]\n":             "2: found a list",
		listHead + "- a\n":     "4: found a string",
		listHead + "  a: b\n":  "4: items is a mapping",
		"kind: [Deployment]\n": "1: kind is a list",
		"kind: Deployment\n":   "1: .*no apiVersion",
		"apiVersion: apps/v1\nkind: Deployment\n":                     "1: .*no metadata.name",
		basic[:strings.Index(basic, "spec")]:                          "1: .*has no containers",
		basic[:strings.Index(basic, "- name")] + "  []\n":             "9: .*has no containers",
		basic[:strings.Index(basic, "- name")] + "  a: b\n":           "9: spec.template.spec.containers is a mapping, expected a list",
		basic + "      - image: a\n":                                  "11: a container has no name",
		basic + "      - a\n":                                         `11: .*containers\[1\] is a string`,
		basic + "      - name: app\n":                                 "11: two containers",
		deployment("annotations: [a]", "", "", ""):                    "5: metadata.annotations is a list",
		deployment("annotations: {weir/zero: on}", "", "", ""):        "5: .*put it in quotes",
		deployment("annotations: {inject.weir/added: a}", "", "", ""): "5: .*not what weir inject wrote",
		deployment("", "replicas: ${N}", "", ""):                      "6: spec.replicas is a string",
		deployment("", "replicas: 1.5", "", ""):                       "6: .*whole number",
		deployment("", "", "", "lifecycle: a"):                        "10: .*lifecycle is a string",
	}
}

func TestBadInput(t *testing.T) {
	for input, want := range badInputs() {
		output, _, err := runOn(Options{}, basic, input)
		if err == nil || output != "" || !regexp.MustCompile("^b.yaml: line "+want).MatchString(err.Error()) {
			t.Errorf("%.200q: error %v, want line %s", input, err, want)
			continue
		}
		// Lines are counted over the whole stream.
		var line int
		fmt.Sscanf(err.Error(), "b.yaml: line %d", &line)
		before := toJSON(basic, " ") + "---\n" + basic + "---\n"
		_, _, err = runOn(Options{}, before+input)
		if want := fmt.Sprintf("a.yaml: line %d:", line+strings.Count(before, "\n")); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%.200q as third document: error %v, want %s", input, err, want)
		}
	}
	if _, _, err := runOn(Options{}, "\xff\xfea\x00"); err == nil || !strings.Contains(err.Error(), "line 1: the input is UTF-16") {
		t.Errorf("UTF-16: %v", err)
	}
}

func TestBadOptions(t *testing.T) {
	for want, o := range map[string]Options{
		`called "shpo"`:      {Only: []string{"shop", "shpo"}},
		"from 1s":            {ZeroAfter: "-1m"},
		"expected an image":  {Image: "a\nb: c"},
		"cannot be combined": {Remove: true, Image: "a"},
	} {
		if _, _, err := runOn(o, basic); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%+v: error %v, want %s", o, err, want)
		}
	}
}

func TestSizeLimit(t *testing.T) {
	endless := Input{"stdin", func() (io.ReadCloser, error) { return io.NopCloser(rand.Reader), nil }}
	if _, _, err := Run([]Input{endless}, Options{}); err == nil || !strings.Contains(err.Error(), "limit of 16 MiB") {
		t.Errorf("endless input: %v", err)
	}
	for want, input := range map[string]string{
		"line 50001: the file has more":                   strings.Repeat("---\n", maxDocuments+1),
		"line 1: the document has more":                   "a: [" + strings.Repeat("a,", maxValues) + "]",
		"line 2: invalid YAML, here or further down: map": "a: b\nc: d: e\n#" + strings.Repeat("a", maxSearched),
	} {
		if _, _, err := runOn(Options{}, input); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %s", err, want)
		}
	}
	half := strings.Repeat("#", MaxInput/2+1)
	if _, _, err := runOn(Options{}, half, half); err == nil || !strings.HasPrefix(err.Error(), "b.yaml: the input is larger") {
		t.Errorf("two files: %v", err)
	}
}

// FuzzRun: an error has a line. Otherwise a second run changes nothing, and --remove gives the input back.
func FuzzRun(f *testing.F) {
	for _, input := range spellings() {
		f.Add(input)
	}
	for input := range badInputs() {
		if len(input) < 1000 {
			f.Add(input)
		}
	}
	injected, _ := must(f, Options{}, deployment("annotations:", "", "", "lifecycle: {}"))
	f.Add(injected)
	f.Fuzz(func(t *testing.T, input string) {
		_, _, _ = runOn(Options{Remove: true}, input, input) // it must not panic
		output, _, err := runOn(Options{}, input)
		switch {
		case err != nil && (output != "" || !strings.HasPrefix(err.Error(), "a.yaml: line ")):
			t.Errorf("error %v, output %q", err, output)
		case err == nil && strings.ContainsAny(input, "*&"): // see TestAliasOfContainers
			if again, _ := must(t, Options{}, output); again != output {
				t.Errorf("a second run changes\n%s\nto\n%s", output, again)
			}
		case err == nil && !strings.Contains(input, keyRecord):
			roundTrip(t, Options{}, input)
		}
	})
}
