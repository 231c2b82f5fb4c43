package function

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func readLabelsPage(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../docs/LABELS.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestDocumentedSettings compares the tables in docs/LABELS.md with the settings.
func TestDocumentedSettings(t *testing.T) {
	own, others, _ := strings.Cut(readLabelsPage(t), "\n## Keys of OpenFaaS and SlimFaas\n")
	code := func(text string) string {
		if text == "" {
			return ""
		}
		return "`" + text + "`"
	}
	// row returns the three cells after a key, which are empty if there is no such row.
	row := func(tables, key string) (cells [3]string) {
		_, rest, _ := strings.Cut(tables, "\n| "+code(key)+" |")
		for i := range cells {
			cells[i], rest, _ = strings.Cut(rest, "|")
			cells[i] = strings.TrimSpace(cells[i])
		}
		return cells
	}
	for _, s := range settings {
		key := s.keys[weir]
		cells := row(own, key)
		if slices.Contains(cells[:], "") || !strings.Contains(cells[1], code(s.defaults[weir])) {
			t.Errorf("%s has the cells %q, want values, the default %q and a meaning", key, cells, s.defaults[weir])
		}
		cells = row(others, key)
		for i, name := range []string{"OpenFaaS", "SlimFaas"} {
			by := openfaas + system(i)
			if cells[i] != code(s.keys[by]) {
				t.Errorf("%s has the key %q for %s, want %q", key, cells[i], name, s.keys[by])
			}
			want := name + " default: " + code(s.defaults[by])
			if s.defaults[by] != s.defaults[weir] && !strings.Contains(cells[2], want) {
				t.Errorf("%s has the differences %q, want %q", key, cells[2], want)
			}
		}
	}
}

// TestExamples parses the examples in docs/LABELS.md.
func TestExamples(t *testing.T) {
	examples := 0
	for i, block := range strings.Split(readLabelsPage(t), "```") {
		text, isYAML := strings.CutPrefix(block, "yaml\n")
		if i%2 == 0 || !isYAML {
			continue
		}
		all := Sources{Annotations: map[string]string{}}
		for line := range strings.SplitSeq(text, "\n") {
			key, value, found := strings.Cut(strings.TrimSpace(line), ": ")
			if found && (strings.Contains(key, "/") || strings.Contains(key, "faas")) {
				all.Annotations[key] = strings.Trim(value, `"'`)
			}
		}
		if !all.has(functionKeys[weir]) && !all.has(functionKeys[openfaas]) && !all.has(functionKeys[slimfaas]) {
			// One example of each setting.
			examples = len(all.Annotations)
			for key, value := range all.Annotations {
				before, _, _ := Parse(marked(weir, nil))
				after, _, invalid := Parse(marked(weir, map[string]string{key: value}))
				if len(invalid) > 0 || fmt.Sprint(before) == fmt.Sprint(after) && value != string(Capacity) {
					t.Errorf("%s: %s: invalid %v, or without effect", key, value, invalid)
				}
			}
			continue
		}
		spec, isFunction, invalid := Parse(all)
		if !isFunction || len(invalid) > 0 || len(all.Annotations) < 3 || !spec.ScaleToZero {
			t.Errorf("%s\n%+v, function %t, invalid %v", text, spec, isFunction, invalid)
		}
	}
	if examples != len(settings) {
		t.Errorf("%d examples of %d settings", examples, len(settings))
	}
}
