package inject

import (
	"crypto/rand"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/spelling"
)

// badInputs have the line and a part of the message of their errors.
func badInputs() map[string]string {
	noContainers := basic[:strings.Index(basic, "- name")]
	return map[string]string{
		"a: b\nc:\n  d: e\n  f: g\n h: i\nj: k\n":       "5: invalid YAML",
		"a: b\nc:\n\td: e\n":                            "3: invalid YAML",
		"a: b: c\nd: e\n":                               "1: invalid YAML",
		"a: b\nc: \"d\ne: f\n":                          "2: invalid YAML",
		"a: b\nc: [d,\n  e]\nf: [g\n":                   "4: invalid YAML",
		"a: &b c\n---\nd: e\nf: *b\ng: h\n":             "4: invalid YAML: unknown anchor",
		basic + "\ta: b\n":                              "13: invalid YAML",
		listHead + "- a: b: c\n":                        "4: invalid YAML",
		basic + basic:                                   "13: apiVersion occurs twice",
		"{\"a\": 1}\n{\"a\": 1,\n\"b\" 2,\n\"c\": 3}":   "3: invalid JSON",
		"{\"a\": 1,\n\"b\": [":                          "2: invalid JSON",
		basic + "c: {{ .Values.c }}\n":                  "13: a key is a mapping; this looks like a template",
		"a: b\n{{- if .Values.c }}\nc: d\n{{- end }}\n": "2: .*looks like a template",
		"a: b\nc: \x00\n":                               "2: .*binary",
		"a: b\nc: \xe9\n":                               "2: .*UTF-8",
		"a: b\nc: \x7f\nd: e\n":                         "2: invalid YAML",
		"a: b\rc: d\r":                                  "1: .*CR alone",
		basic + "a: &a\n  b: *a\n":                      "14: .*inside its own anchor",
		basic + "a:\n  <<: b\n":                         "14: the value of <<",
		basic + aliasBomb():                             `2\d: aliases make`,
		"a: b\nc: " + strings.Repeat("[", 1e5):          "2: .*depth",
		basic + "a:\n" + strings.Repeat("- ", 300):      "14: .*nested",
		`{"a":` + strings.Repeat("[", 300) + strings.Repeat("]", 300) + "," + toJSON(basic, "")[1:]: "1: .*nested",
		"hello\n":                            "1: found a string",
		"\n[{}]\n":                           "2: found a list",
		listHead + "  a: b\n":                "4: items is a mapping",
		basic[strings.Index(basic, "kind"):]: "1: .*no apiVersion",
		strings.Replace(basic, "name: shop", "a: b", 1):                "1: .*no metadata.name",
		noContainers + "  []\n":                                        "10: .*has no containers",
		noContainers + "  a: b\n":                                      "10: spec.template.spec.containers is a mapping, expected a list",
		basic + "      - image: a\n":                                   "13: a container has no name",
		basic + "      - a\n":                                          `13: .*containers\[1\] is a string`,
		basic + "      - {name: app, image: a}\n":                      "13: two containers",
		deployment("annotations: [a]", "", "", web):                    "5: metadata.annotations is a list",
		deployment("annotations: {weir/zero: on}", "", "", web):        "5: .*put it in quotes",
		deployment("annotations: {inject.weir/added: a}", "", "", web): "5: .*not what weir inject wrote",
		deployment("", "replicas: ${N}", "", web):                      "6: spec.replicas is a string",
		deployment("", "replicas: 1.5", "", web):                       "6: .*whole number",
		deployment("", "", "", web+";lifecycle: a"):                    "13: .*lifecycle is a string",
	}
}

func aliasBomb() string {
	bomb := "a0: &a0 [x, x]\n"
	for i := range 60 {
		bomb += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	return bomb
}

// TestWhatIsLeftAloneCannotFail: such objects come out byte for byte, and the workload beside them is injected.
func TestWhatIsLeftAloneCannotFail(t *testing.T) {
	injected, _ := must(t, Options{}, basic)
	worker := func(metadata, spec string) string {
		return strings.Replace(deployment(metadata, spec, "", ""), "shop", "worker", 1)
	}
	const other = "apiVersion: v1\nkind: ConfigMap\n"
	parsed := []string{
		other + "data: {a: b, a: c}\n",
		other + "a: &a\n  b: *a\n",
		other + "a: {<<: b, [c]: d, {e: f}: g}\n",
		other + "a: &a {b: c}\nd: {<<: *a, <<: *a}\n",
		other + "a:\n" + strings.Repeat("- ", 300) + "\n",
		"apiVersion: 1\nkind: [Deployment]\n",
		"apiVersion: v1\nkind: Service\nspec: {selector: [a], ports: 7}\n",
		"kind: NetworkPolicy\nspec: {podSelector: {matchLabels: {a: b}}, ingress: [7]}\n",
		"kind: LimitRange\nspec: {limits: [{type: Container, min: {cpu: '${CPU}'}}, 7]}\n",
		worker("labels: {version: 1, version: 2}", "replicas: ${N};a: &a [*a]"),
		deployment("labels: {version: 1}", "", "hostNetwork: true", web),
		// What Kustomize reads besides whole objects.
		"apiVersion: kustomize.config.k8s.io/v1beta1\nkind: Kustomization\npatches: [{target: {kind: Deployment}}]\n",
		"resources: [shop.yaml]\n",
		"apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: shop}\nspec: {replicas: 3}\n",
		"kind: Deployment\nmetadata: {name: shop}\n$patch: delete\n",
		strings.Replace(basic, "selector:", "strategy:", 1),
		strings.Replace(basic, "image:", "workingDir:", 1),
		deployment("", "", "volumes: [{name: a, $patch: delete}]", web),
	}
	for _, object := range append(parsed,
		other+aliasBomb(), other+"a: *unknown\n", other+"a: b\n\tc: d\n", other+"# \xe9\n", other+"a: b\rc: d\n", other+"a: \"\x1b\"\n",
		"- op: replace\n  path: /spec/replicas\n  value: 3\n", `[{"op": "remove", "path": "/spec/replicas"}]`+"\n",
		`{"kind": "Secret", "a": 1, "a": "`+"\xe9\"}\n",
	) {
		if output, _ := roundTrip(t, Options{}, object+"---\n"+basic); output != object+"---\n"+injected {
			t.Errorf("beside\n%.300s\nthe output is\n%.2000s", object, output)
		}
	}
	for _, object := range parsed {
		if output, _ := roundTrip(t, Options{}, listHead+asItem(object)+asItem(basic)); output != listHead+asItem(object)+asItem(injected) {
			t.Errorf("in a List with\n%.300s\nthe output is\n%.2000s", object, output)
		}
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
		`called "shpo"`:                     {Only: []string{"shop", "shpo"}},
		"--awake is":                        {Awake: "Mon-Fri"},
		"from 1s":                           {ZeroAfter: "-1m"},
		"expected an image":                 {Image: "a\nb: c"},
		"cannot be combined":                {Remove: true, Image: "a"},
		"or the resources":                  {Remove: true, Memory: ResourceAmounts{Limit: "64Mi"}},
		`--sidecar-cpu-request is "fast"`:   {CPU: ResourceAmounts{Request: "fast"}},
		`--sidecar-memory-request is "64m"`: {Memory: ResourceAmounts{Request: "64m"}},
		"even an idle sidecar":              {Memory: ResourceAmounts{Limit: "8Mi"}},
		"is above --sidecar-cpu-limit":      {CPU: ResourceAmounts{"1", "500m"}},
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
		"line 1: the document has more":                   "a: [" + strings.Repeat("a,", maxValuesPerDocument) + "]",
		"line 2: invalid YAML, here or further down: map": "a: b\nc: d: e\n#" + strings.Repeat("a", spelling.MaxYAMLSizeToLocateError),
	} {
		if _, _, err := runOn(Options{}, input); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %s", err, want)
		}
	}
	half := strings.Repeat("#", MaxInputSize/2+1)
	if _, _, err := runOn(Options{}, half, half); err == nil || !strings.HasPrefix(err.Error(), "b.yaml: the input is larger") {
		t.Errorf("two files: %v", err)
	}
}

// FuzzRun: an error has a line. Otherwise a second run changes nothing, and --remove gives the input back.
func FuzzRun(f *testing.F) {
	for _, input := range spellings() {
		f.Add(input)
	}
	for _, input := range sharedValues() {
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
		case err == nil && strings.ContainsAny(input, "*&"): // see TestSharedValues
			if again, _ := must(t, Options{}, output); again != output {
				t.Errorf("a second run changes\n%s\nto\n%s", output, again)
			}
		case err == nil && !strings.Contains(input, keyInjectionRecord):
			roundTrip(t, Options{}, input)
		}
	})
}
