package inject

import (
	"fmt"
	"strings"
	"testing"
)

func TestOneWriterGetsNoSleep(t *testing.T) {
	initContainer := func(rest string) string {
		return app("x", "volumes: [{name: v, "+claim+"}], initContainers: [{name: i, volumeMounts: [{name: v}], "+rest+"}]", http)
	}
	for name, c := range map[string]struct {
		input   string
		sleeps  bool
		warning string
	}{
		"Recreate":         {recreating(app("x", "terminationGracePeriodSeconds: 3", http)), false, ""},
		"claim":            {mounting(claim, "/d", http), false, ""},
		"data in /etc":     {mounting("hostPath: {path: /etc/pihole}", "/d", http), false, ""},
		"disk":             {mounting("hostPath: {path: /dev/sdb}", "/d", http), false, ""},
		"init container":   {initContainer(""), false, ""},
		"native sidecar":   {recreating(initContainer("restartPolicy: Always")), false, ""},
		"StatefulSet":      {strings.Replace(mounting(claim, "/d", http), "Deployment", "StatefulSet", 1), false, ""},
		"claim template":   {statefulSet(app("x", "", http+", volumeMounts: [{name: v, mountPath: /d}]"), ""), true, ""},
		"read-only mount":  {mounting(claim, "/d, readOnly: true", http), true, ""},
		"read-only source": {mounting("nfs: {readOnly: true}", "/d", http), true, ""},
		"time zone":        {mounting("hostPath: {path: /etc/localtime}", "/d", http), true, ""},
		"own hook":         {recreating(app("x", "", http+", lifecycle: {preStop: {exec: {command: [stop]}}}")), false, ""},
		"own sleep":        {recreating(app("x", "", http+", lifecycle: {preStop: {sleep: {seconds: 5}}}")), true, "remove the sleep"},
	} {
		t.Run(name, func(t *testing.T) {
			output, warnings := roundTrip(t, Options{}, c.input)
			if wantWarning(t, warnings, c.warning); strings.Contains(output, "sleep") != c.sleeps {
				t.Errorf("want a sleep: %v\n%s", c.sleeps, output)
			}
			if strings.Contains(output, "observe_drain") != (name == "native sidecar") {
				t.Errorf("wrong observe_drain:\n%s", output)
			}
		})
	}
}

func TestSleepOfOneWriterIsRepaired(t *testing.T) {
	pairs := [][2]string{{readFile(t, "testdata/earlier.yaml"), readFile(t, "testdata/earlier.injected.yaml")}}
	for _, lifecycle := range []string{"", "lifecycle: {}", "lifecycle:", "lifecycle: {preStop: null, postStart: {exec: {}}}"} {
		input := deployment("", "", "", web+";"+lifecycle)
		injected, _ := must(t, Options{}, input)
		pairs = append(pairs, [2]string{input, injected})
	}
	for _, pair := range pairs {
		input, injected := recreating(pair[0]), recreating(pair[1])
		repaired, warnings := must(t, Options{}, injected)
		wantWarning(t, warnings, "is removed")
		if first := fmt.Sprint(objects(t, repaired)[0]); strings.Contains(first, "sleep") {
			t.Errorf("the sleep stays:\n%s", repaired)
		}
		for _, manifest := range []string{injected, repaired} {
			if back, _ := must(t, Options{Remove: true}, manifest); back != input {
				t.Errorf("--remove leaves\n%s\nwant\n%s", back, input)
			}
		}
	}
}
