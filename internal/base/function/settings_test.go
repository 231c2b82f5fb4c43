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
	text, err := os.ReadFile("../../../docs/reference/labels.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestDocumentedSettings compares the tables in docs/reference/labels.md with the settings.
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
		key := s.keys[systemWeir]
		cells := row(own, key)
		if slices.Contains(cells[:], "") || !strings.Contains(cells[1], code(s.defaults[systemWeir])) {
			t.Errorf("%s has the cells %q, want values, the default %q and a meaning", key, cells, s.defaults[systemWeir])
		}
		cells = row(others, key)
		for i, name := range []string{"OpenFaaS", "SlimFaas"} {
			by := systemOpenFaaS + labelSystem(i)
			if cells[i] != code(s.keys[by]) {
				t.Errorf("%s has the key %q for %s, want %q", key, cells[i], name, s.keys[by])
			}
			want := name + " default: " + code(s.defaults[by])
			if s.defaults[by] != s.defaults[systemWeir] && !strings.Contains(cells[2], want) {
				t.Errorf("%s has the differences %q, want %q", key, cells[2], want)
			}
		}
	}
}

// TestExamples parses the examples in docs/reference/labels.md.
func TestExamples(t *testing.T) {
	for i, block := range strings.Split(readLabelsPage(t), "```") {
		text, isYAML := strings.CutPrefix(block, "yaml\n")
		if i%2 == 0 || !isYAML {
			continue
		}
		all := SpecSources{Annotations: map[string]string{}}
		for line := range strings.SplitSeq(text, "\n") {
			key, value, found := strings.Cut(strings.TrimSpace(line), ": ")
			if found && (strings.Contains(key, "/") || strings.Contains(key, "faas")) {
				all.Annotations[key] = strings.Trim(value, `"'`)
			}
		}
		if !all.has(functionMarkerKeys[systemWeir]) && !all.has(functionMarkerKeys[systemOpenFaaS]) && !all.has(functionMarkerKeys[systemSlimFaas]) {
			if _, _, invalid := Parse(marked(systemWeir, all.Annotations)); len(invalid) > 0 {
				t.Errorf("%s\ninvalid %v", text, invalid)
			}
			continue
		}
		spec, isFunction, invalid := Parse(all)
		if !isFunction || len(invalid) > 0 || len(all.Annotations) < 3 || !spec.ScaleToZero {
			t.Errorf("%s\n%+v, function %t, invalid %v", text, spec, isFunction, invalid)
		}
	}
}

func TestEverySettingHasAnEffect(t *testing.T) {
	values := map[string]string{
		"weir/min":                  "2",
		"weir/max":                  "40",
		"weir/type":                 "capacity",
		"weir/target":               "4",
		"weir/target-proportion":    "0.7",
		"weir/zero":                 "true",
		"weir/zero-after":           "5m",
		"weir/hold-timeout":         "10m",
		"weir/sessions":             "30m",
		"weir/gateway-only":         "true",
		"weir/stopped":              "true",
		"weir/down-window":          "5m",
		"weir/at-start":             "3",
		"weir/concurrency":          "10",
		"weir/async-concurrency":    "10",
		"weir/async-per-replica":    "2",
		"weir/async-rate":           "10/s",
		"weir/retry-attempts":       "5",
		"weir/retry-codes":          "429,503",
		"weir/retry-min-wait":       "5s",
		"weir/retry-max-wait":       "1m",
		"weir/retry-jitter":         "equal",
		"weir/depends-on":           "mysql,cache",
		"weir/group":                "gpu",
		"weir/schedule":             `{"TimeZoneID":"Europe/Paris","Default":{"WakeUp":["07:00"]}}`,
		"weir/start-with-any":       "true",
		"weir/keys":                 "none",
		"weir/owner-keys":           HashKey("owner"),
		"weir/cors":                 "true",
		"weir/discard-data":         "true",
		"weir/port":                 "3000",
		"weir/listen":               "4873",
		"weir/metrics-port":         "9081",
		"weir/service":              "auto",
		"weir/ready-at-zero":        "true",
		"weir/starting-page":        "true",
		"weir/page":                 "<h1>Soon</h1>",
		"weir/awake":                "8-18",
		"weir/upstream-reuse":       "off",
		"weir/ignore-paths":         "/healthz,/metrics",
		"weir/ignore-peers":         "10.1.0.0/16,fd00::1",
		"weir/ignore-ports":         "9090,9121",
		"weir/busy-while-connected": "true",
	}
	before, _, _ := Parse(marked(systemWeir, nil))
	for _, s := range settings {
		key := s.keys[systemWeir]
		if key == "weir/group-share" { // it needs a group; see TestGroupShare
			continue
		}
		value, found := values[key]
		if !found {
			t.Errorf("this test has no value for %s", key)
			continue
		}
		src := marked(systemWeir, map[string]string{key: value})
		src.Kind = KindProcess
		after, _, invalid := Parse(src)
		if len(invalid) > 0 || fmt.Sprint(before) == fmt.Sprint(after) && value != string(ScaleTypeCapacity) {
			t.Errorf("%s: %s: invalid %v, or without effect", key, value, invalid)
		}
	}
}
