package function

import (
	"reflect"
	"strings"
	"testing"
)

func parseAnnotation(key, text string) (Spec, []InvalidSetting) {
	spec, _, invalid := Parse(SpecSources{Labels: map[string]string{"weir/function": "Yes"}, Annotations: map[string]string{key: text}})
	return spec, invalid
}

func TestValuesAsPeopleWriteThem(t *testing.T) {
	for _, c := range [][3]string{
		{"weir/zero", "yes", "true"}, {"com.openfaas.scale.zero", " ON ", "true"}, {"weir/cors", "No", "false"}, {"weir/stopped", "off", "false"},
		{"weir/zero-after", "5min", "5m"}, {"com.openfaas.scale.zero-duration", "1d", "24h"}, {"weir/zero-after", "2 hours", "2h"},
		{"SlimFaas/TimeoutSecondBeforeSetReplicasMin", "10 min", "600"}, {"weir/hold-timeout", "30 sec", "30s"},
		{"weir/retry-max-wait", "1h 30m", "90m"}, {"weir/down-window", "no", "off"}, {"weir/down-window", "1", "1s"}, {"weir/retry-jitter", "off", "none"},
		{"weir/target-proportion", "70%", "0.7"}, {"com.openfaas.scale.target-proportion", "70 %", "0.7"},
		{"weir/schedule", `{"Default":{"WakeUp":["07:00"]}}` + "\n", `{"Default":{"WakeUp":["07:00"]}}`},
	} {
		got, invalid := parseAnnotation(c[0], c[1])
		want, _ := parseAnnotation(c[0], c[2])
		if len(invalid) > 0 || got.Max == 0 || !reflect.DeepEqual(got, want) {
			t.Errorf("%s=%q is not the same as %q: %v", c[0], c[1], c[2], invalid)
		}
	}
}

func TestMessagesNameTheCause(t *testing.T) {
	for _, c := range [][3]string{
		{"weir/zero-after", "5\u00a0min", `="5\u00a0min": expected`}, {"weir/zero", "true\u200b", `="true\u200b": expected`},
		{"weir/target-proportion", "0,7", `="0,7": expected`}, {"weir/zero-after", "5M", `="5M": expected`},
		{"weir/target-proportion", "70", "write 70%"}, {"weir/target", "70%", "weir/target-proportion"}, {"weir/zero", `"true"`, `="\"true\"": expected`},
		{"weir/zero-after", "never", "set weir/zero to false"}, {"weir/zero", "5m", "weir/zero-after"},
		{"weir/zeroafter", "5m", "the key weir/zero-after"}, {"weir/min-replicas", "2", "the key weir/min"}, {"weir/idle_timeout", "5m", "the key weir/zero-after"},
		{"\u00a0\u00a0weir/zero", "true", `the key weir/zero, not "\u00a0\u00a0weir/zero"`}, {"weir/max\u00a0", "3", `the key weir/max, not "weir/max\u00a0"`},
	} {
		if _, invalid := parseAnnotation(c[0], c[1]); len(invalid) != 1 || !strings.Contains(invalid[0].String(), c[2]) {
			t.Errorf("%q=%q: %v, want %q", c[0], c[1], invalid, c[2])
		}
	}
}
