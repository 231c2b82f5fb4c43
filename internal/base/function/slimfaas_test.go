package function

import (
	"strings"
	"testing"
)

const scaleWithTrigger = `{"ReplicaMax":3,"Triggers":[{"Query":"sum(jobs_running)"}]}`

func TestSlimFaasTriggersPreventZero(t *testing.T) {
	for _, c := range []struct {
		scale, key, value string
		wantZero          bool
	}{
		{scaleWithTrigger, "SlimFaas/ReplicasMin", "0", false},
		{scaleWithTrigger, "weir/max", "5", false},
		{scaleWithTrigger, "weir/zero", "true", true},
		{scaleWithTrigger, "weir/min", "0", true},
		{`{"ReplicaMax":3,"Triggers":[]}`, "SlimFaas/ReplicasMin", "0", true},
	} {
		spec, _, invalid := Parse(marked(systemSlimFaas, map[string]string{"SlimFaas/Scale": c.scale, c.key: c.value}))
		if spec.ScaleToZero != c.wantZero || len(invalid) > 0 {
			t.Errorf("%s with %s=%s: ScaleToZero is %v, invalid: %v", c.scale, c.key, c.value, spec.ScaleToZero, invalid)
		}
	}
}

func TestIgnoredSlimFaasAnnotationsGetAWarning(t *testing.T) {
	for _, c := range []struct{ key, value, want string }{
		{"SlimFaas/Configuration", "{}", "weir/retry-attempts"},
		{"SlimFaas/MinIdleReplicas", "1", ""},
		{"SlimFaas/SubscribeEvents", "reload", "weir ignores the annotation SlimFaas/SubscribeEvents"},
		{"SlimFaas/Scale", scaleWithTrigger, "weir/zero"},
		{"SlimFaas/Scale", `{"Triggers":[]}`, ""},
		{"SlimFaas/SubscribeEvents", " ", ""},
		{"SlimFaas/Function", "true", ""},
		{"SlimFaas/DefaultVisibility", "Private", ""},
		{"SlimFaas/PathsStartWithVisibility", "Private:/admin", ""},
		{"SlimFaas/ReplicaMin", "1", ""}, // it is reported as a misspelled setting
	} {
		got := AnnotationWarnings(map[string]string{c.key: c.value})
		if c.want == "" && len(got) > 0 {
			t.Errorf("%s=%s: got %v, want no warning", c.key, c.value, got)
		}
		if c.want != "" && (len(got) != 1 || got[0].Key != c.key || !strings.Contains(got[0].Text, c.want)) {
			t.Errorf("%s=%s: got %v, want a warning with %q", c.key, c.value, got, c.want)
		}
	}
}

func TestNewerNamesOfSlimFaasComeFirst(t *testing.T) {
	older := map[string]string{"SlimFaas/ReplicasMin": "2", "SlimFaas/ReplicasAtStart": "3"}
	newer := map[string]string{"SlimFaas/MinIdleReplicas": "2", "SlimFaas/MinActiveReplicas": "3"}
	both := map[string]string{"SlimFaas/ReplicasMin": "0", "SlimFaas/ReplicasAtStart": "9", "SlimFaas/MinIdleReplicas": "2", "SlimFaas/MinActiveReplicas": "3"}
	for _, keys := range []map[string]string{older, newer, both} {
		spec, _, invalid := Parse(marked(systemSlimFaas, keys))
		if spec.Min != 2 || spec.AtStart != 3 || spec.ScaleToZero || !spec.SlimFaas.KeepsAtStart || len(invalid) > 0 {
			t.Errorf("%v: got %+v, invalid: %v", keys, spec, invalid)
		}
	}
}
