package chart

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

var update = flag.Bool("update", false, "add new values to testdata/values.txt")

const (
	chartDir     = "../../../chart"
	updateAdvice = "run go test ./test/kube/chart -update"
)

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func write(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// A schema is the part of a JSON Schema that says which values exist and what they accept.
type schema struct {
	Type       any // a name or a list of names
	Enum       []any
	OneOf      []schema
	Properties map[string]schema
}

// accepts lists the types and choices of a value.
func (s schema) accepts() (all []string) {
	switch names := s.Type.(type) {
	case string:
		all = append(all, "type "+names)
	case []any:
		for _, name := range names {
			all = append(all, fmt.Sprint("type ", name))
		}
	}
	for _, choice := range s.Enum {
		all = append(all, fmt.Sprint("choice ", choice))
	}
	for _, one := range s.OneOf {
		all = append(all, one.accepts()...)
	}
	return all
}

// schemas returns the schema of each value by its path, such as store.nats.url. A map in which the
// user chooses the keys is one value.
func schemas(t *testing.T) map[string]schema {
	t.Helper()
	var root schema
	if err := json.Unmarshal([]byte(read(t, chartDir+"/values.schema.json")), &root); err != nil {
		t.Fatal(err)
	}
	delete(root.Properties, "global") // added by Helm
	all := map[string]schema{}
	var walk func(prefix string, group schema)
	walk = func(prefix string, group schema) {
		for name, s := range group.Properties {
			if s.Properties == nil {
				all[prefix+name] = s
			}
			walk(prefix+name+".", s)
		}
	}
	walk("", root)
	return all
}

// defaults returns the values of dir/values.yaml by the paths of schemas.
func defaults(t *testing.T, dir string) map[string]any {
	t.Helper()
	var root map[string]any
	if err := yaml.Unmarshal([]byte(read(t, filepath.Join(dir, "values.yaml"))), &root); err != nil {
		t.Fatal(err)
	}
	known, all := schemas(t), map[string]any{}
	var walk func(prefix string, group map[string]any)
	walk = func(prefix string, group map[string]any) {
		for name, value := range group {
			_, isValue := known[prefix+name]
			if inner, isMap := value.(map[string]any); isMap && !isValue {
				walk(prefix+name+".", inner)
			} else {
				all[prefix+name] = value
			}
		}
	}
	walk("", root)
	return all
}

// A value that was released stays in values.yaml, accepts what it accepted, and is read by a
// template.
func TestReleasedValuesRemain(t *testing.T) {
	const list = "testdata/values.txt"
	offered := map[string]bool{}
	inValues, isRead := defaults(t, chartDir), readByTemplates(t)
	for path, s := range schemas(t) {
		for _, what := range s.accepts() {
			offered[strings.TrimSpace(path+" accepts "+what)] = true // a choice may be empty
		}
		if _, ok := inValues[path]; ok {
			offered[path+" is in values.yaml"] = true
		}
		if isRead(path) {
			offered[path+" is read by a template"] = true
		} else {
			t.Errorf("no template reads %s", path)
		}
	}
	released := map[string]bool{}
	for line := range strings.Lines(read(t, list)) {
		line = strings.TrimSpace(line)
		if released[line] = true; !offered[line] {
			t.Errorf("no longer true, although users rely on it: %s", line)
		}
	}
	if *update {
		maps.Copy(released, offered)
		write(t, list, strings.Join(slices.Sorted(maps.Keys(released)), "\n")+"\n")
	}
	for _, line := range slices.Sorted(maps.Keys(offered)) {
		if !released[line] {
			t.Errorf("%s lacks %q: %s", list, line, updateAdvice)
		}
	}
}
