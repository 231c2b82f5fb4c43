package inject

import (
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	kubeyaml "k8s.io/apimachinery/pkg/util/yaml"
	"sigs.k8s.io/yaml"

	"github.com/weir-run/weir/internal/base/function"
)

var update = flag.Bool("update", false, "rewrite the expected files in testdata")

// runOn runs the command on files that are called a.yaml, b.yaml and so on.
func runOn(o Options, files ...string) (output, warnings string, err error) {
	var inputs []Input
	for i, file := range files {
		inputs = append(inputs, Input{fmt.Sprintf("%c.yaml", 'a'+i), func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader(file)), nil }})
	}
	output, report, err := Run(inputs, o)
	return output, strings.Join(report.Warnings, "\n"), err
}

func must(t testing.TB, o Options, files ...string) (output, warnings string) {
	t.Helper()
	output, warnings, err := runOn(o, files...)
	if err != nil {
		t.Fatalf("%v, in:\n%s", err, strings.Join(files, "\n"))
	}
	return output, warnings
}

func readFile(t testing.TB, name string) string {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}

// objects reads a stream as kubectl does.
func objects(t testing.TB, stream string) (all []map[string]any) {
	t.Helper()
	decoder := kubeyaml.NewYAMLOrJSONDecoder(strings.NewReader(strings.TrimPrefix(stream, byteOrderMark)), 4096)
	for {
		var o map[string]any
		if err := decoder.Decode(&o); err == io.EOF {
			return all
		} else if err != nil {
			t.Fatalf("%v, in:\n%s", err, stream)
		}
		if o != nil {
			all = append(all, o)
		}
	}
}

// deployment returns a manifest. Each argument has more lines for one mapping, separated by semicolons.
func deployment(metadata, spec, pod, container string) string {
	var b strings.Builder
	entries := func(indent, lines string) {
		for entry := range strings.SplitSeq(lines, ";") {
			if entry != "" {
				b.WriteString(indent + strings.TrimLeft(entry, " ") + "\n")
			}
		}
	}
	b.WriteString("apiVersion: apps/v1\nkind: Deployment\nmetadata:\n  name: shop\n")
	entries("  ", metadata)
	b.WriteString("spec:\n")
	entries("  ", spec)
	b.WriteString("  selector: {matchLabels: {app: shop}}\n  template:\n    spec:\n")
	entries("      ", pod)
	b.WriteString("      containers:\n      - name: app\n")
	if !strings.Contains(container, "image:") {
		entries("        ", "image: shop")
	}
	entries("        ", container)
	return b.String()
}

const web = "ports: [{containerPort: 8080}]"

var basic = deployment("", "", "", web)

func decode(t testing.TB, manifest string) (d appsv1.Deployment, sidecar corev1.Container) {
	t.Helper()
	if err := yaml.UnmarshalStrict([]byte(manifest), &d); err != nil {
		t.Fatalf("%v, in:\n%s", err, manifest)
	}
	containers := d.Spec.Template.Spec.Containers
	return d, containers[len(containers)-1]
}

// roundTrip injects, and checks that a second run changes nothing and that --remove gives the input back,
// unless it has got the strategy Recreate.
func roundTrip(t testing.TB, o Options, input string) (output, warnings string) {
	t.Helper()
	output, warnings = must(t, o, input)
	if again, _ := must(t, o, output); again != output {
		t.Errorf("a second run changes\n%s\nto\n%s", output, again)
	}
	getsRecreate := strings.Count(output, recreateStrategy) > strings.Count(input, recreateStrategy)
	if back, _ := must(t, Options{Remove: true}, output); back != input && !getsRecreate {
		t.Errorf("--remove changes\n%s\nto\n%q, want\n%q", output, back, input)
	}
	return output, warnings
}

func TestGolden(t *testing.T) {
	got, warnings := roundTrip(t, Options{}, readFile(t, "testdata/shop.yaml"))
	const golden = "testdata/shop.injected.yaml"
	if *update {
		if err := os.WriteFile(golden, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got != readFile(t, golden) || warnings != "" {
		t.Errorf("not as in %s (-update rewrites it):\n%s%s", golden, got, warnings)
	}
}

func toJSON(manifest, indent string) string {
	var value any
	if err := yaml.Unmarshal([]byte(manifest), &value); err != nil {
		panic(err)
	}
	encoded, _ := json.Marshal(value)
	if indent != "" {
		encoded, _ = json.MarshalIndent(value, "", indent)
	}
	return string(encoded) + "\n"
}

func asItem(manifest string) string {
	return "- " + strings.ReplaceAll(strings.TrimSuffix(manifest, "\n"), "\n", "\n  ") + "\n"
}

const listHead = "apiVersion: v1\nkind: List\nitems:\n"

// spellings are manifests in which every Deployment can get the sidecar.
func spellings() map[string]string {
	last := func(lines string) string {
		return basic + strings.ReplaceAll("\n"+lines, "\n", "\n        ")[1:] + "\n"
	}
	return map[string]string{
		"CRLF":                  strings.ReplaceAll(last("args:\n- |\n  a\n  b"), "\n", "\r\n"),
		"BOM":                   byteOrderMark + basic,
		"no final newline":      strings.TrimSuffix(basic, "\n"),
		"block scalar at end":   strings.TrimSuffix(last("image: |\n  a"), "\n"),
		"kept empty lines":      last("image: |+\n  a") + "\n\n# end\n",
		"only empty lines":      last("image: |+") + "\n\n",
		"folded":                last("image: >2- # c\n    a\n\n  b # d") + "\n",
		"plain on lines":        last("image: a\n  b\n\n  c # d"),
		"quoted on lines":       last("image: \"a\\\"\n  # b\"\nworkingDir: 'it''s\n  # c'"),
		"empty last value":      last("env:"),
		"empty last item":       last("args:\n- a\n-"),
		"tags":                  last("image: !!str 1\nargs: !!seq\n- a"),
		"line separators":       deployment("labels: {a: \"x\u2028  y\u0085  z\"}", "", "", web),
		"wide characters":       deployment("annotations: {é😀: ü, b: \"}\"} # }", "", "", web),
		"annotations empty":     deployment("annotations:", "", "", web),
		"annotations comment":   deployment("annotations: # none;# yet;labels: {}", "", "", web),
		"annotations null":      deployment("annotations:   null # none", "", "", web),
		"annotations tilde":     deployment("annotations: ~", "", "", web),
		"annotations braces":    deployment("annotations: { }", "", "", web),
		"annotations comma":     deployment("annotations: {a: b, # c };  };", "", "", web),
		"empty weir/zero":       deployment("annotations: {weir/zero: '', weir/service: }", "", "", web),
		"lifecycle empty":       last("lifecycle:"),
		"lifecycle braces":      last("lifecycle: {}"),
		"preStop empty":         last("lifecycle:\n  preStop:"),
		"preStop braces":        last("lifecycle: {preStop: {}}"),
		"postStart":             last("lifecycle:\n  postStart:\n    exec: {command: [a]}"),
		"dash on its own line":  basic + "      -\n        name: second\n        image: b\n",
		"flow item":             basic + "      - {name: second, image: b}\n",
		"indented document":     "  " + strings.ReplaceAll(basic, "\n", "\n  ") + "\n",
		"flow":                  "{apiVersion: apps/v1, kind: Deployment, metadata: {name: a, annotations: }, spec: {selector: {}, template: {spec: {containers: [{name: a, image: a, ports: [{containerPort: 80}]},]}}}}\n",
		"markers":               "---\n# a\n---\n" + basic + "...\n--- # b\n" + basic + "---",
		"JSON":                  toJSON(basic, "    "),
		"JSON with tabs":        strings.ReplaceAll(toJSON(basic, "\t"), "\n", "\r\n"),
		"JSON on one line":      strings.TrimSpace(toJSON(basic, "")),
		"JSON null":             toJSON(deployment("annotations:", "", "", web+";lifecycle: {}"), "  "),
		"JSON escapes":          strings.Replace(toJSON(basic, " "), `"shop"`, `"shop", "labels": {"a": "\ud83d\ude00\/"}`, 1),
		"JSON objects":          toJSON(basic, "  ") + strings.TrimSpace(toJSON(basic, "")) + toJSON(basic, ""),
		"JSON in YAML":          "# Source: a\n" + toJSON(basic, "  ") + "---\n" + toJSON(basic, "") + "---\n" + basic,
		"List":                  listHead + asItem(basic) + "- {apiVersion: v1, kind: Secret}\n" + asItem(listHead+asItem(basic)),
		"List in JSON":          toJSON(listHead+asItem(basic)+asItem(basic), "    "),
		"DeploymentList":        "apiVersion: apps/v1\nkind: DeploymentList\nitems:\n" + asItem(basic[strings.Index(basic, "metadata"):]),
		"merged annotations":    deployment("<<: {annotations: {a: b}}", "", "", web),
		"merge in annotations":  deployment("labels: &l {a: b};annotations: {c: d, <<: *l}", "", "", web),
		"unused anchor":         deployment("annotations: &a", "", "", web) + "      - &b\n        name: second\n        image: b\n",
		"merged container":      strings.Replace(basic, "- name", "- &c\n        name", 1) + "      - <<: *c\n        name: second\n        image: b\n",
		"shared lifecycle":      last("lifecycle: &l\n  postStart: {sleep: {seconds: 1}}") + "      - name: second\n        image: b\n        lifecycle: *l\n",
		"shared pod template":   listHead + asItem(strings.Replace(basic, "template:", "template: &t", 1)) + asItem(basic[:strings.Index(basic, "template")]+"template: *t\n"),
		"repeated keys":         deployment("labels: {a: b, a: c};annotations: {a: b};annotations: {c: d, c: e}", "", "", web+";lifecycle: {};lifecycle:"),
		"repeated key in JSON":  strings.Replace(toJSON(basic, " "), `"name": "shop"`, `"name": "a", "name": "shop"`, 1),
		"directive":             "%YAML 1.1\n---\n" + basic,
		"percent in a scalar":   "kind: A\na: \"b\n%c\"\n---\n" + basic,
		"StatefulSet":           strings.Replace(basic, "Deployment", "StatefulSet", 1),
		"braces in a string":    last("args: ['{{ .Name }}']"),
		"BOM before a document": basic + "---\n" + byteOrderMark + basic,
	}
}

// strip deletes what was injected from decoded objects, and empty values. It counts the pods with sidecars.
func strip(value any, sidecars *int) any {
	switch value := value.(type) {
	case []any:
		var items []any
		for _, item := range value {
			if m, _ := item.(map[string]any); m["name"] == "weir-observer" {
				*sidecars++
			} else {
				items = append(items, strip(item, sidecars))
			}
		}
		return items
	case map[string]any:
		if metadata, _ := value["metadata"].(map[string]any); value["spec"] != nil && value["spec"].(map[string]any)["template"] != nil {
			annotations, _ := metadata["annotations"].(map[string]any)
			maps.DeleteFunc(annotations, func(key string, _ any) bool { return strings.Contains(key, "weir/") })
		}
		containers, _ := value["containers"].([]any)
		for _, c := range containers {
			lifecycle, _ := c.(map[string]any)["lifecycle"].(map[string]any)
			delete(lifecycle, "preStop")
		}
		for key, v := range value {
			if value[key] = strip(v, sidecars); value[key] == nil {
				delete(value, key)
			}
		}
		if len(value) == 0 {
			return nil
		}
	}
	return value
}

// wantOnlySidecars checks that each workload has got the sidecar, and that no other value has changed.
func wantOnlySidecars(t *testing.T, input, output string) {
	t.Helper()
	// kubectl cannot read directives.
	before, after := objects(t, strings.TrimPrefix(input, "%YAML 1.1\n")), objects(t, strings.TrimPrefix(output, "%YAML 1.1\n"))
	sidecars := 0
	for i := range before {
		if !reflect.DeepEqual(strip(before[i], &sidecars), strip(after[i], &sidecars)) {
			t.Errorf("something else has changed:\n%s", output)
		}
	}
	if want := len(regexp.MustCompile("Deployment|StatefulSet").FindAllString(input, -1)); sidecars != want {
		t.Errorf("%d sidecars, want %d:\n%s", sidecars, want, output)
	}
}

func TestSpellings(t *testing.T) {
	for name, input := range spellings() {
		t.Run(name, func(t *testing.T) {
			output, warnings := roundTrip(t, Options{}, input)
			if warnings != "" {
				t.Error(warnings)
			}
			if strings.Contains(input, "\r\n") && strings.Count(output, "\n") != strings.Count(output, "\r\n") {
				t.Errorf("some lines end without CR: %q", output)
			}
			wantOnlySidecars(t, input, output)
		})
	}
}

// sharedValues are manifests in which an alias must get another value than its anchor.
func sharedValues() map[string]string {
	anchored := strings.Replace(basic, "- name", "- &c\n        name", 1)
	return map[string]string{
		"alias as annotations":     deployment("labels: &l {a: b};annotations: *l # c", "", "", web),
		"alias as container":       "x: &c {name: second, image: b}\n" + basic + "      - *c\n",
		"shared block":             strings.Replace(deployment("", "", "", web), "\nspec:\n", "\n  annotations: &a # c\n    a: |\n      b\n\n      c\nspec:\n  x: {annotations: *a}\n", 1),
		"shared metadata":          strings.NewReplacer("metadata:", "metadata: &m", "  template:\n", "  template:\n    metadata: *m\n").Replace(basic),
		"shared annotations":       strings.Replace(deployment("annotations: &a {a: b}", "", "", web), "  template:\n", "  template:\n    metadata: {annotations: *a}\n", 1),
		"shared with init":         strings.Replace(basic, "- name", "- &c\n        name", 1) + "      initContainers:\n      - <<: *c\n        name: init\n",
		"alias as containers":      "x: &c [{name: a, image: a, tty: yes, args: [0644, 'no', a b]}]\n" + basic[:strings.Index(basic, "containers")] + "containers: *c\n",
		"shared containers":        strings.Replace(basic, "containers:", "containers: &c", 1) + "x: *c\n",
		"keys that are no strings": deployment("annotations: &a {on: a, 010: b, 'no': c}", "x: *a", "", web),
		"alias in an anchor":       anchored + "x: &x {c: *c}\nz: *x # stays\n",
		"merge after a field":      anchored + "x: {lifecycle: {a: b}, <<: *c}\n",
		"list of merges":           anchored + "x: &x {a: b}\nz: {<<: [*x, *c]}\n",
		"merges that can stay":     anchored + "      - <<: *c # stays\n        name: second\n        image: b\nx:\n  <<: [*c] # stays\n  lifecycle: {}\nz: *c\n",
	}
}

// TestSharedValues: a copy replaces such an alias, and stays after --remove. All other lines stay.
func TestSharedValues(t *testing.T) {
	for name, input := range sharedValues() {
		t.Run(name, func(t *testing.T) {
			output, _ := must(t, Options{}, input)
			wantOnlySidecars(t, input, output)
			if again, _ := must(t, Options{}, output); again != output {
				t.Errorf("a second run changes\n%s\nto\n%s", output, again)
			}
			back, _ := must(t, Options{Remove: true}, output)
			if !reflect.DeepEqual(objects(t, back), objects(t, input)) {
				t.Errorf("--remove gives\n%s\nwant the values of\n%s", back, input)
			}
			for line := range strings.Lines(input) {
				if strings.Contains(line, "*") && !strings.Contains(line, "# stays") {
					continue
				}
				if !strings.Contains("\n"+back, "\n"+line) || !strings.Contains(line, "annotations: &a {") && !strings.Contains("\n"+output, "\n"+line) {
					t.Errorf("the line %q has changed. Injected:\n%s\nremoved:\n%s", line, output, back)
				}
			}
		})
	}
}

// TestEarlierMergeKeys: weir 333e053 wrote the file, with merge keys in place of copies. Do not write it again.
func TestEarlierMergeKeys(t *testing.T) {
	injected, want := readFile(t, "testdata/anchors.injected.yaml"), readFile(t, "testdata/anchors.yaml")
	if back, _ := must(t, Options{Remove: true}, injected); fmt.Sprint(objects(t, back)) != fmt.Sprint(objects(t, want)) {
		t.Errorf("--remove gives\n%s\nwant the objects of\n%s", back, want)
	}
	if again, _ := must(t, Options{}, injected); again != injected {
		t.Errorf("another run changes it to:\n%s", again)
	}
}

func TestSeveralFiles(t *testing.T) {
	asJSON, bare := toJSON(basic, "  "), strings.TrimSuffix(basic, "\n")
	for i, files := range [][]string{
		{bare, byteOrderMark + basic, "", "# c", "---\n" + basic + "...\n", basic},
		{asJSON + asJSON, strings.TrimSpace(asJSON), asJSON},
		{asJSON + asJSON, basic, asJSON},
		{basic, asJSON + asJSON + asJSON},
	} {
		output, _ := must(t, Options{}, files...)
		if n := len(objects(t, output)); n != 4 || strings.Count(output, "observe\n")+strings.Count(output, `"observe"`) != 4 {
			t.Errorf("%d: %d objects, want 4 with the sidecar:\n%s", i, n, output)
		}
	}
}

func TestAnnotations(t *testing.T) {
	const single = "function=true max=1 service=auto zero=true"
	hpa := func(spec string) string {
		return object("HorizontalPodAutoscaler", "h", "spec: {scaleTargetRef: {kind: Deployment, name: shop}, "+spec+"}")
	}
	for name, c := range map[string]struct{ manifest, want, warning string }{
		"no replicas":    {basic, single, ""},
		"zero replicas":  {deployment("", "replicas: 0", "", web), single, ""},
		"only metrics":   {deployment("", "", "", "ports: [{name: http-metrics, containerPort: 7}];livenessProbe: {httpGet: {port: 7}}"), single, "the input has no Services"},
		"StatefulSet":    {strings.Replace(deployment("", "replicas: 3", "", web), "Deployment", "StatefulSet", 1), "function=true max=3 min=3 service=auto zero=true", ""},
		"replicas":       {deployment("", "replicas: 30", "", web), "function=true max=30 min=30 service=auto zero=true", ""},
		"HPA":            {deployment("", "replicas: 7", "", web) + hpa("minReplicas: 2, maxReplicas: 9"), "function=true max=9 min=2 service=auto zero=true", ""},
		"HPA from one":   {deployment("", "replicas: 7", "", web) + hpa("maxReplicas: 9"), "function=true max=9 service=auto zero=true", ""},
		"own max":        {deployment("labels: {weir/max: '2'}", "replicas: 3", "", web), "function=true min=2 service=auto zero=true", ""},
		"own min":        {deployment("labels: {weir/min: '4'}", "replicas: 3", "", web), "function=true max=4 service=auto zero=true", ""},
		"own at-start":   {deployment("labels: {weir/at-start: '30'}", "", "", web), "function=true max=30 service=auto zero=true", ""},
		"own hours":      {deployment("annotations: {weir/awake: '8-18 min 3'}", "", "", web), "awake=8-18 min 3 function=true max=3 service=auto zero=true", ""},
		"own zero":       {deployment("labels: {weir/zero: 'false'}", "", "", web), "function=true max=1 service=auto", "will not be scaled to zero"},
		"in the pod":     {strings.Replace(basic, "  template:\n", "  template:\n    metadata: {annotations: {weir/service: none, weir/max: '5'}}\n", 1), "function=true zero=true", ""},
		"OpenFaaS":       {deployment("labels: {faas_function: '', com.openfaas.scale.zero: 'true', com.openfaas.scale.min: '2'}", "replicas: 3", "", web), "max=3 service=auto", ""},
		"OpenFaaS's max": {deployment("labels: {faas_function: '', com.openfaas.scale.zero: 'true', com.openfaas.scale.max: '8'}", "", "", web), "service=auto", ""},
		"triggers":       {deployment(`annotations: {SlimFaas/Function: 'true', SlimFaas/Scale: '{"Triggers": [{}]}'}`, "", "", web), "service=auto", "will not be scaled to zero"},
		"SlimFaas stays": {deployment("labels: {SlimFaas/Function: 'true', SlimFaas/ReplicasMin: '1'}", "", "", web), "max=1 service=auto", "will not be scaled to zero"},
	} {
		t.Run(name, func(t *testing.T) {
			output, warnings := roundTrip(t, Options{}, c.manifest)
			output, _, _ = strings.Cut(output, "---")
			d, _ := decode(t, output)
			var got []string
			for _, key := range slices.Sorted(maps.Keys(d.Annotations)) {
				if name, found := strings.CutPrefix(key, "weir/"); found {
					got = append(got, name+"="+d.Annotations[key])
				}
			}
			if strings.Join(got, " ") != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			wantWarning(t, warnings, c.warning)
			if _, isFunction, invalid := function.Parse(function.SpecSources{Annotations: d.Annotations, Labels: d.Labels}); !isFunction || len(invalid) > 0 {
				t.Errorf("function: %v, invalid: %v", isFunction, invalid)
			}
		})
	}
}

func wantWarning(t *testing.T, got, want string) {
	t.Helper()
	if !strings.Contains(got, want) || want == "" && got != "" {
		t.Errorf("warnings %q, want %q", got, want)
	}
}

func TestSidecar(t *testing.T) {
	const small = `{"limits":{"memory":"128Mi"},"requests":{"cpu":"10m","memory":"16Mi"}}`
	for name, c := range map[string]struct {
		pod, container, resources string
		port                      int32
		user                      int64
	}{
		"usual":      {"securityContext: {runAsUser: 7}", "", small, 9781, 0},
		"root":       {"securityContext: {runAsUser: 0}", "", small, 9781, nonRootUser},
		"port taken": {"initContainers: [{name: i, ports: [{containerPort: 9782}]}]", "livenessProbe: {tcpSocket: {port: 9781}}", small, 9783, 0},
		"CPU limit":  {"", "resources: {limits: {cpu: 1}}", `{"limits":{"cpu":"100m","memory":"128Mi"},"requests":{"cpu":"10m","memory":"16Mi"}}`, 9781, 0},
		"Guaranteed": {"", "resources: {limits: {cpu: 0.5, memory: 1Gi}, requests: {cpu: 500m}}", `{"limits":{"cpu":"25m","memory":"51Mi"},"requests":{"cpu":"25m","memory":"51Mi"}}`, 9781, 0},
		"of the pod": {"resources: {limits: {memory: 64Mi}}", "", `{}`, 9781, 0},
	} {
		t.Run(name, func(t *testing.T) {
			output, _ := roundTrip(t, Options{}, deployment("", "", c.pod, c.container))
			_, sidecar := decode(t, output)
			if got, _ := json.Marshal(sidecar.Resources); string(got) != c.resources {
				t.Errorf("resources %s, want %s", got, c.resources)
			}
			if user := cmp.Or(sidecar.SecurityContext.RunAsUser, new(int64)); *user != c.user {
				t.Errorf("user %d, want %d", *user, c.user)
			}
			var env []corev1.EnvVar
			if c.port != 9781 {
				env = []corev1.EnvVar{{Name: "observe_port", Value: fmt.Sprint(c.port)}}
			}
			if sidecar.Ports[0].ContainerPort != c.port || sidecar.ReadinessProbe.HTTPGet.Port.IntVal != c.port || !slices.Equal(sidecar.Env, env) {
				t.Errorf("want the port %d:\n%s", c.port, output)
			}
		})
	}
}

func TestHooks(t *testing.T) {
	for _, c := range []struct {
		pod, container, warning string
		seconds                 int64
	}{
		{"terminationGracePeriodSeconds: 10", "", "", 5},
		{"terminationGracePeriodSeconds: 6", "", "grace period of 6 s", 5},
		{"terminationGracePeriodSeconds: 4", "", "grace period of 4 s", 2},
		{"terminationGracePeriodSeconds: 0", "", "grace period of 0 s", 0},
		{"", "lifecycle: {preStop: {sleep: {seconds: 5}}}", "", 5},
		{"", "lifecycle: {preStop: {sleep: {seconds: 1}}}", "keeps the preStop hook", 1},
		{"", "lifecycle: {preStop: {exec: {command: [/bin/sh, -c, sleep 10 && quit]}}}", "", 0},
		{"", "lifecycle: {preStop: {exec: {command: [sh, -c, quit && sleep 10]}}}", "keeps the preStop hook", 0},
		{"terminationGracePeriodSeconds: 3", "lifecycle: {preStop: {exec: {command: [sleep, '10']}}}", "grace period of 3 s", 0},
	} {
		output, warnings := roundTrip(t, Options{}, deployment("", "", c.pod, web+";"+c.container))
		wantWarning(t, warnings, c.warning)
		d, _ := decode(t, output)
		var seconds int64
		if l := d.Spec.Template.Spec.Containers[0].Lifecycle; l != nil && l.PreStop.Sleep != nil {
			seconds = l.PreStop.Sleep.Seconds
		}
		if seconds != c.seconds {
			t.Errorf("%s %s: sleeps %d s, want %d", c.pod, c.container, seconds, c.seconds)
		}
	}
}

func TestSkipped(t *testing.T) {
	for manifest, want := range map[string]string{
		deployment("", "", "hostNetwork: yes", ""):                          `a.yaml: line 1: Deployment "shop" is unchanged: with hostNetwork`,
		deployment("", "", "os: {name: windows}", ""):                       "Windows",
		deployment("", "", "nodeSelector: {kubernetes.io/os: windows}", ""): "Windows",
		deployment("", "", "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: "+
			"[{matchExpressions: [{key: kubernetes.io/os, operator: In, values: [windows]}]}]}}}", ""): "Windows",
		deployment("labels: {weir/function: 'False', faas_function: a}", "", "", ""): "weir/function says",
		deployment("", "", "", "image: ghcr.io/weir-run/fwatchdog:1"):                "runs fwatchdog",
		readFile(t, "../../../deploy/weir.yaml"):                                     "weir itself",
		strings.Replace(basic, "apps/v1", "extensions/v1beta1", 1):                   "expected apps/v1",
		strings.Replace(basic, "Deployment", "DaemonSet", 1):                         "",
		strings.Replace(basic, "Deployment", "deployment", 1):                        `its kind is "deployment"`,
		"": "",
	} {
		output, warnings := must(t, Options{}, manifest)
		if output != manifest || !strings.Contains(warnings, want) || !strings.Contains(warnings, "nothing was injected") {
			t.Errorf("warnings %q, want %q and no change:\n%s", warnings, want, output)
		}
	}
}

func TestLaterRuns(t *testing.T) {
	input := deployment("annotations: {weir/zero-after: '1h'}", "replicas: 1", "", web)
	first, _ := must(t, Options{Image: "example.test/a:1"}, input)
	scaled := strings.Replace(first, "replicas: 1", "replicas: 7", 1)
	if again, _ := must(t, Options{Version: "9.9.9"}, scaled); again != scaled {
		t.Errorf("a run without flags has changed it:\n%s", again)
	}
	second, _ := must(t, Options{ZeroAfter: "5m"}, first)
	third, _ := must(t, Options{Image: "example.test/b:2", ZeroAfter: "90", Awake: "8-18", BusyWhileConnected: "true"}, second)
	if d, sidecar := decode(t, third); sidecar.Image != "example.test/b:2" || d.Annotations[keyZeroAfter] != "90" || d.Annotations["weir/awake"] != "8-18" || d.Annotations[keyBusyWhileConnected] != "true" {
		t.Errorf("the flags do not apply:\n%s", third)
	}
	if back, _ := must(t, Options{Remove: true}, third); back != input {
		t.Errorf("--remove leaves:\n%s", back)
	}
}

func TestLaterRunRaisesOnlyItsOwnMaximum(t *testing.T) {
	first, _ := must(t, Options{}, basic)
	const ours = `weir/max: "1"`
	for name, c := range map[string]struct {
		input, awake string
		want         any
	}{
		"first run":       {basic, "8-18 min 3", "3"},
		"later run":       {first, "8-18 min 3", "3"},
		"new minimum":     {strings.Replace(first, ours, ours+"\n    weir/min: '2'", 1), "", "2"},
		"the user's own":  {strings.Replace(first, ours, `weir/max: "2"`, 1), "8-18 min 3", "2"},
		"deleted by hand": {strings.Replace(first, ours, "", 1), "8-18 min 3", nil},
	} {
		output, _ := must(t, Options{Awake: c.awake}, c.input)
		if got := annotationsOf(t, output)[keyMax]; got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestRemoveLeavesWhatTheUserChanged(t *testing.T) {
	output, _ := must(t, Options{}, basic)
	output = strings.NewReplacer(`weir/zero: "true"`, `weir/zero: "false"`, "seconds: 5", "seconds: 9").Replace(output)
	back, _ := must(t, Options{Remove: true}, output+"      - name: later\n")
	d, last := decode(t, back)
	if containers := d.Spec.Template.Spec.Containers; len(d.Annotations) != 1 || len(containers) != 2 || containers[0].Lifecycle == nil || last.Name != "later" {
		t.Errorf("--remove leaves:\n%s", back)
	}
	_, warnings := must(t, Options{Remove: true}, basic+"      - name: weir-observer\n        image: b\n")
	wantWarning(t, warnings, "keeps its container")
	roundTrip(t, Options{}, basic+"      - name: weir-observer\n        image: b\n")
}

// TestRemoveAfterReformatting: tools such as kustomize sort the keys, and convert between YAML and JSON.
func TestRemoveAfterReformatting(t *testing.T) {
	for _, metadata := range []string{"", "annotations:", "annotations: {}", "annotations: {weir/zero-after: 1h}"} {
		input := deployment(metadata, "", "", web)
		output, _ := must(t, Options{ZeroAfter: "1m"}, input)
		sorted, _ := yaml.JSONToYAML([]byte(toJSON(output, "")))
		for _, manifest := range []string{string(sorted), toJSON(output, ""), toJSON(output, "  ")} {
			if back, _ := must(t, Options{Remove: true}, manifest); !reflect.DeepEqual(objects(t, back), objects(t, input)) {
				t.Errorf("--remove leaves:\n%s", back)
			}
		}
	}
}

func TestOnly(t *testing.T) {
	other := strings.Replace(basic, "shop", "other", 1)
	if output, _ := must(t, Options{Only: []string{"shop"}}, other, basic); !strings.HasPrefix(output, other+"---") || !strings.Contains(output, "observe") {
		t.Errorf("want only shop changed:\n%s", output)
	}
}

func TestDefaultImage(t *testing.T) {
	var chart struct{ AppVersion string }
	if err := yaml.Unmarshal([]byte(readFile(t, "../../../chart/Chart.yaml")), &chart); err != nil {
		t.Fatal(err)
	}
	for version, tag := range map[string]string{"1.2.3": "1.2.3", "1.2.3-rc.1": "1.2.3-rc.1", "dev": "", "1234567": "", "v1.2.3-4-gabcdef0-dirty": ""} {
		if got, want := DefaultImage(version), "ghcr.io/weir-run/fwatchdog:"+cmp.Or(tag, chart.AppVersion); got != want {
			t.Errorf("version %s: got %s, want %s: chartVersion must be the appVersion of the chart", version, got, want)
		}
	}
}
