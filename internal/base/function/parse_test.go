package function

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"
)

// marked returns annotations of a function, including the key by which that system marks it.
func marked(by labelSystem, annotations map[string]string) SpecSources {
	src := SpecSources{Kind: KindDeployment, Namespace: "shop", Name: "cart", Annotations: annotations}
	switch by {
	case systemOpenFaaS:
		src.Labels = map[string]string{"faas_function": "cart"}
	default:
		src.TemplateAnnotations = map[string]string{functionMarkerKeys[by]: "true"}
	}
	return src
}

func defaultRetry() RetryPolicy {
	return RetryPolicy{Attempts: 10, Codes: []int{408, 429, 500, 502, 503, 504}, MinWait: 10 * time.Second, MaxWait: 2 * time.Minute, Jitter: FullJitter}
}

// slimFaasRetry is four attempts with waits of 2, 4 and 8 seconds.
func slimFaasRetry() RetryPolicy {
	r := defaultRetry()
	r.Attempts, r.Codes, r.MinWait, r.MaxWait, r.Jitter = 4, []int{500, 502, 503}, 2*time.Second, 8*time.Second, NoJitter
	return r
}

// TestParse reads each setting from the keys of each system.
func TestParse(t *testing.T) {
	weirSpec := func(change func(*Spec)) Spec {
		s := Spec{Min: 1, Max: 20, Type: ScaleTypeCapacity, Proportion: 0.9, ZeroAfter: 15 * time.Minute, Retry: defaultRetry()}
		change(&s)
		return s
	}
	openFaaSSpec := func(change func(*Spec)) Spec {
		return weirSpec(func(s *Spec) { s.Type = ScaleTypeRPS; change(s) })
	}
	slimFaaSSpec := func(change func(*Spec)) Spec {
		return weirSpec(func(s *Spec) {
			s.Max = 1
			s.ScaleToZero = true
			s.ZeroAfter = 300 * time.Second
			s.AsyncConcurrency, s.AsyncPerReplica = 10, 10
			s.Retry = slimFaasRetry()
			s.CORS = true
			s.GatewayOnly = true
			s.SlimFaas.IsFunction = true
			change(s)
		})
	}
	withTriggers := func(most int) Spec {
		return slimFaaSSpec(func(s *Spec) { s.Max, s.ScaleToZero, s.SlimFaas.HasTriggers = most, false, true })
	}
	same := func(*Spec) {}
	for _, row := range []struct {
		by         labelSystem
		key, value string
		want       Spec
	}{
		{systemWeir, "", "", weirSpec(same)},
		{systemOpenFaaS, "", "", openFaaSSpec(same)},
		{systemSlimFaas, "", "", slimFaaSSpec(same)},

		{systemWeir, "weir/min", "3", weirSpec(func(s *Spec) { s.Min = 3 })},
		{systemWeir, "weir/min", "0", weirSpec(func(s *Spec) { s.ScaleToZero = true })},
		{systemWeir, "weir/min", "30", weirSpec(func(s *Spec) { s.Min, s.Max = 30, 30 })},
		{systemOpenFaaS, "com.openfaas.scale.min", "2", openFaaSSpec(func(s *Spec) { s.Min = 2 })},
		{systemSlimFaas, "SlimFaas/ReplicasMin", "0", slimFaaSSpec(same)},
		{systemSlimFaas, "SlimFaas/ReplicasMin", " 2 ", slimFaaSSpec(func(s *Spec) { s.Min, s.Max, s.ScaleToZero = 2, 2, false })},
		{systemSlimFaas, "weir/min", "2", slimFaaSSpec(func(s *Spec) { s.Min, s.Max, s.ScaleToZero = 2, 2, false })},

		{systemWeir, "weir/max", "7", weirSpec(func(s *Spec) { s.Max = 7 })},
		{systemOpenFaaS, "com.openfaas.scale.max", "40", openFaaSSpec(func(s *Spec) { s.Max = 40 })},
		{systemSlimFaas, "weir/max", "40", slimFaaSSpec(func(s *Spec) { s.Max = 40 })},
		{systemSlimFaas, "SlimFaas/Scale", `{"ReplicaMax":7,"Triggers":[{"Query":"up"}]}`, withTriggers(7)},
		{systemSlimFaas, "SlimFaas/Scale", `{"Triggers":[{"Query":"up"}],"Behavior":{}}`, withTriggers(20)},
		{systemSlimFaas, "SlimFaas/Scale", `{"ReplicaMax":7,"Triggers":[]}`, slimFaaSSpec(same)},

		{systemWeir, "weir/type", "rps", weirSpec(func(s *Spec) { s.Type = ScaleTypeRPS })},
		{systemWeir, "weir/type", "CPU", weirSpec(func(s *Spec) { s.Type = ScaleTypeCPU })},
		{systemWeir, "weir/type", "queue", weirSpec(func(s *Spec) { s.Type = ScaleTypeQueue })},
		{systemOpenFaaS, "com.openfaas.scale.type", "capacity", openFaaSSpec(func(s *Spec) { s.Type = ScaleTypeCapacity })},

		{systemWeir, "weir/target", "4.5", weirSpec(func(s *Spec) { s.Target = 4.5 })},
		{systemOpenFaaS, "com.openfaas.scale.target", "100", openFaaSSpec(func(s *Spec) { s.Target = 100 })},
		{systemSlimFaas, "SlimFaas/NumberParallelRequestPerPod", "4", slimFaaSSpec(func(s *Spec) { s.Target, s.AsyncPerReplica = 4, 4 })},
		{systemWeir, "weir/async-per-replica", "4", weirSpec(func(s *Spec) { s.AsyncPerReplica = 4 })},

		{systemWeir, "weir/target-proportion", "1", weirSpec(func(s *Spec) { s.Proportion = 1 })},
		{systemOpenFaaS, "com.openfaas.scale.target-proportion", "0.7", openFaaSSpec(func(s *Spec) { s.Proportion = 0.7 })},

		{systemWeir, "weir/zero", "True", weirSpec(func(s *Spec) { s.ScaleToZero = true })},
		{systemOpenFaaS, "com.openfaas.scale.zero", "true", openFaaSSpec(func(s *Spec) { s.ScaleToZero, s.GatewayOnly = true, true })},
		{systemOpenFaaS, "com.openfaas.scale.zero", "false", openFaaSSpec(same)},
		{systemWeir, "com.openfaas.scale.zero", "1", weirSpec(func(s *Spec) { s.ScaleToZero, s.GatewayOnly = true, true })},
		{systemWeir, "SlimFaas/Function", "true", weirSpec(func(s *Spec) { s.GatewayOnly, s.SlimFaas.IsFunction = true, true })},
		{systemWeir, "weir/gateway-only", "true", weirSpec(func(s *Spec) { s.GatewayOnly = true })},
		{systemSlimFaas, "weir/gateway-only", "false", slimFaaSSpec(func(s *Spec) { s.GatewayOnly = false })},
		{systemSlimFaas, "weir/zero", "false", slimFaaSSpec(func(s *Spec) { s.ScaleToZero = false })},

		{systemWeir, "weir/zero-after", "5m", weirSpec(func(s *Spec) { s.ZeroAfter = 5 * time.Minute })},
		{systemWeir, "weir/zero-after", "30", weirSpec(func(s *Spec) { s.ZeroAfter = 30 * time.Second })},
		{systemOpenFaaS, "com.openfaas.scale.zero-duration", "10m30s", openFaaSSpec(func(s *Spec) { s.ZeroAfter = 10*time.Minute + 30*time.Second })},
		{systemSlimFaas, "SlimFaas/TimeoutSecondBeforeSetReplicasMin", "60", slimFaaSSpec(func(s *Spec) { s.ZeroAfter = time.Minute })},
		{systemSlimFaas, "SlimFaas/TimeoutSecondBeforeSetReplicasMin", "0", slimFaaSSpec(func(s *Spec) { s.ZeroAfter = time.Second })},

		{systemWeir, "weir/stopped", "true", weirSpec(func(s *Spec) { s.Stopped = true })},
		{systemOpenFaaS, "weir/stopped", "1", openFaaSSpec(func(s *Spec) { s.Stopped = true })},

		{systemWeir, "weir/down-window", "300s", weirSpec(func(s *Spec) { s.DownWindow = 5 * time.Minute })},
		{systemWeir, "weir/down-window", "off", weirSpec(func(s *Spec) { s.DownWindowOff = true })},
		{systemOpenFaaS, "com.openfaas.scale.down.window", "5m", openFaaSSpec(func(s *Spec) { s.DownWindow = 5 * time.Minute })},

		{systemWeir, "weir/at-start", "3", weirSpec(func(s *Spec) { s.AtStart = 3 })},
		{systemSlimFaas, "SlimFaas/ReplicasAtStart", "2", slimFaaSSpec(func(s *Spec) { s.AtStart, s.Max, s.SlimFaas.KeepsAtStart = 2, 2, true })},

		{systemWeir, "weir/concurrency", "8", weirSpec(func(s *Spec) { s.Concurrency = 8 })},
		{systemWeir, "weir/concurrency", "0", weirSpec(same)},
		{systemWeir, "weir/async-concurrency", "9", weirSpec(func(s *Spec) { s.AsyncConcurrency = 9 })},
		{systemSlimFaas, "SlimFaas/NumberParallelRequest", "3", slimFaaSSpec(func(s *Spec) { s.AsyncConcurrency = 3 })},
		{systemSlimFaas, "weir/async-concurrency", "0", slimFaaSSpec(func(s *Spec) { s.AsyncConcurrency = 0 })},

		{systemWeir, "weir/retry-attempts", "1", weirSpec(func(s *Spec) { s.Retry.Attempts = 1 })},
		{systemOpenFaaS, "com.openfaas.retry.attempts", "100", openFaaSSpec(func(s *Spec) { s.Retry.Attempts = 100 })},
		{systemOpenFaaS, "com.openfaas.retry.attempts", "0", openFaaSSpec(func(s *Spec) { s.Retry.Attempts = 1 })},
		{systemSlimFaas, "weir/retry-attempts", "7", slimFaaSSpec(func(s *Spec) { s.Retry.Attempts = 7 })},
		{systemWeir, "weir/retry-codes", "503, 429,,503,", weirSpec(func(s *Spec) { s.Retry.Codes = []int{429, 503} })},
		{systemOpenFaaS, "com.openfaas.retry.codes", "429", openFaaSSpec(func(s *Spec) { s.Retry.Codes = []int{429} })},
		{systemOpenFaaS, "com.openfaas.retry.codes", "429,502,500,504,408", openFaaSSpec(func(s *Spec) { s.Retry.Codes = []int{408, 429, 500, 502, 504} })},
		{systemSlimFaas, "com.openfaas.retry.codes", "599,300", slimFaaSSpec(func(s *Spec) { s.Retry.Codes = []int{300, 599} })},
		{systemWeir, "weir/retry-min-wait", "5", weirSpec(func(s *Spec) { s.Retry.MinWait = 5 * time.Second })},
		{systemWeir, "weir/retry-min-wait", "250ms", weirSpec(func(s *Spec) { s.Retry.MinWait = 250 * time.Millisecond })},
		{systemWeir, "weir/retry-min-wait", "0", weirSpec(func(s *Spec) { s.Retry.MinWait = 0 })},
		{systemOpenFaaS, "com.openfaas.retry.min_wait", "0s", openFaaSSpec(func(s *Spec) { s.Retry.MinWait = 0 })},
		{systemOpenFaaS, "com.openfaas.retry.min_wait", "5m", openFaaSSpec(func(s *Spec) { s.Retry.MinWait, s.Retry.MaxWait = 5*time.Minute, 5*time.Minute })},
		{systemSlimFaas, "weir/retry-min-wait", "10s", slimFaaSSpec(func(s *Spec) { s.Retry.MinWait, s.Retry.MaxWait = 10*time.Second, 10*time.Second })},
		{systemWeir, "weir/retry-max-wait", "24h", weirSpec(func(s *Spec) { s.Retry.MaxWait, s.Retry.MaxWaitSet = 24*time.Hour, true })},
		{systemOpenFaaS, "com.openfaas.retry.max_wait", "1m", openFaaSSpec(func(s *Spec) { s.Retry.MaxWait, s.Retry.MaxWaitSet = time.Minute, true })},
		{systemOpenFaaS, "com.openfaas.retry.max_wait", "3s", openFaaSSpec(func(s *Spec) {
			s.Retry.MinWait, s.Retry.MaxWait, s.Retry.MaxWaitSet = 3*time.Second, 3*time.Second, true
		})},
		{systemSlimFaas, "weir/retry-max-wait", "1s", slimFaaSSpec(func(s *Spec) { s.Retry.MinWait, s.Retry.MaxWait, s.Retry.MaxWaitSet = time.Second, time.Second, true })},
		{systemWeir, "weir/upstream-reuse", "on", weirSpec(func(s *Spec) { s.ReuseAlways = true })},
		{systemWeir, "weir/upstream-reuse", "false", weirSpec(func(s *Spec) { s.ReuseNever = true })},
		{systemWeir, "weir/upstream-reuse", "Auto", weirSpec(func(*Spec) {})},
		{systemWeir, "weir/retry-jitter", "Equal", weirSpec(func(s *Spec) { s.Retry.Jitter = EqualJitter })},
		{systemOpenFaaS, "com.openfaas.retry.jitter", "full", openFaaSSpec(same)},
		{systemOpenFaaS, "com.openfaas.retry.jitter", "exponential", openFaaSSpec(func(s *Spec) { s.Retry.Jitter = NoJitter })},
		{systemSlimFaas, "weir/retry-jitter", "full", slimFaaSSpec(func(s *Spec) { s.Retry.Jitter = FullJitter })},

		{systemWeir, "weir/depends-on", "db, cache.infra,,db", weirSpec(func(s *Spec) {
			s.DependsOn, s.DependsOnKey = []Ref{{"db", "shop"}, {"cache", "infra"}}, "weir/depends-on"
		})},
		{systemSlimFaas, "SlimFaas/DependsOn", "mysql,fibonacci2", slimFaaSSpec(func(s *Spec) {
			s.DependsOn, s.DependsOnKey = []Ref{{"mysql", "shop"}, {"fibonacci2", "shop"}}, "SlimFaas/DependsOn"
		})},
		{systemSlimFaas, "SlimFaas/DependsOn", `["a-b","c"]`, slimFaaSSpec(func(s *Spec) {
			s.DependsOn, s.DependsOnKey = []Ref{{"a-b", "shop"}, {"c", "shop"}}, "SlimFaas/DependsOn"
		})},

		{systemWeir, "weir/start-with-any", "TRUE", weirSpec(func(s *Spec) { s.StartWithAny = true })},
		{systemSlimFaas, "SlimFaas/ReplicasStartAsSoonAsOneFunctionRetrieveARequest", "true", slimFaaSSpec(func(s *Spec) { s.StartWithAny = true })},
		{systemWeir, "weir/cors", "true", weirSpec(func(s *Spec) { s.CORS = true })},
		{systemSlimFaas, "weir/cors", "false", slimFaaSSpec(func(s *Spec) { s.CORS = false })},
		{systemWeir, "weir/port", "3000", weirSpec(func(s *Spec) { s.Port = 3000 })},
		{systemWeir, "weir/metrics-port", "9081", weirSpec(func(s *Spec) { s.MetricsPort = 9081 })},

		// Keys that weir does not read.
		{systemOpenFaaS, "com.openfaas.scale.factor", "20", openFaaSSpec(same)},
		{systemOpenFaaS, "com.openfaas.health.http.path", "/healthz", openFaaSSpec(same)},
		{systemSlimFaas, "SlimFaas/DefaultVisibility", "Public", slimFaaSSpec(same)},
		{systemSlimFaas, "SlimFaas/PathsStartWithVisibility", "Public:/private,/other", slimFaaSSpec(same)},
		{systemSlimFaas, "SlimFaas/SubscribeEvents", "reload", slimFaaSSpec(same)},
		// Empty values do not count.
		{systemWeir, "weir/min", "  ", weirSpec(same)},
	} {
		annotations := map[string]string{}
		if row.key != "" {
			annotations[row.key] = row.value
		}
		got, isFunction, invalid := Parse(marked(row.by, annotations))
		if !isFunction || len(invalid) > 0 || !reflect.DeepEqual(got, row.want) {
			t.Errorf("%s with %s=%q:\n got %+v, function %t, invalid %v\nwant %+v", functionMarkerKeys[row.by], row.key, row.value, got, isFunction, invalid, row.want)
		}
	}
}

func TestParseSchedule(t *testing.T) {
	// From SlimFaas's documentation, folded by YAML.
	text := "{ \"TimeZoneID\": \"Europe/Paris\", \"Default\": { \"WakeUp\": [\"13:30\", \"7:00\", \"07:00\"],\n" +
		`"ScaleDownTimeout": [ { "Time": "21:00", "Value": 10 }, { "Time": "07:00", "Value": 20 } ] } }`
	for _, key := range []string{"SlimFaas/Schedule", "weir/schedule"} {
		spec, _, invalid := Parse(marked(systemSlimFaas, map[string]string{key: text}))
		s := spec.Schedule
		if len(invalid) > 0 || s == nil {
			t.Fatalf("%s: %v", key, invalid)
		}
		wakes := []TimeOfDay{TimeOfDay(7 * time.Hour), TimeOfDay(13*time.Hour + 30*time.Minute)}
		idle := []IdleTimeout{{TimeOfDay(7 * time.Hour), 20 * time.Second}, {TimeOfDay(21 * time.Hour), 10 * time.Second}}
		if s.Location.String() != "Europe/Paris" || !slices.Equal(s.WakeUp, wakes) || !slices.Equal(s.IdleTimeouts, idle) {
			t.Errorf("%s: %+v", key, s)
		}
	}
	for key, zone := range map[string]string{"SlimFaas/Schedule": "GB", "weir/schedule": "UTC"} {
		spec, _, invalid := Parse(marked(systemWeir, map[string]string{key: `{}`}))
		if len(invalid) > 0 || spec.Schedule.Location.String() != zone {
			t.Errorf("%s without a time zone: %v (%v), want %s", key, spec.Schedule, invalid, zone)
		}
	}
}

// TestParseManifests reads manifests of OpenFaaS and SlimFaas.
func TestParseManifests(t *testing.T) {
	fibonacci := SpecSources{
		Kind: KindDeployment, Namespace: "slimfaas-demo", Name: "fibonacci1",
		TemplateLabels: map[string]string{"app": "fibonacci1"},
		TemplateAnnotations: map[string]string{
			"SlimFaas/Function":        "true",
			"SlimFaas/ReplicasMin":     "0",
			"SlimFaas/ReplicasAtStart": "1",
			"SlimFaas/ReplicasStartAsSoonAsOneFunctionRetrieveARequest": "false",
			"SlimFaas/TimeoutSecondBeforeSetReplicasMin":                "300",
			"SlimFaas/NumberParallelRequest":                            "10",
		},
	}
	got, is, invalid := Parse(fibonacci)
	want := Spec{
		Min: 1, Max: 1, AtStart: 1, ScaleToZero: true, ZeroAfter: 300 * time.Second,
		Type: ScaleTypeCapacity, Proportion: 0.9, AsyncConcurrency: 10, AsyncPerReplica: 10, Retry: slimFaasRetry(), CORS: true, GatewayOnly: true,
		SlimFaas: SlimFaasSpec{IsFunction: true},
	}
	if !is || len(invalid) > 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("fibonacci1: %+v, %t, %v", got, is, invalid)
	}

	pause := SpecSources{
		Kind: KindDeployment, Namespace: "openfaas-fn", Name: "pause",
		TemplateLabels: map[string]string{
			"faas_function":             "pause",
			"com.openfaas.scale.target": "4",
			"com.openfaas.scale.type":   "capacity",
			"com.openfaas.scale.min":    "1",
			"com.openfaas.scale.max":    "20",
		},
	}
	got, is, invalid = Parse(pause)
	want = Spec{Min: 1, Max: 20, ZeroAfter: 15 * time.Minute, Type: ScaleTypeCapacity, Target: 4, Proportion: 0.9, Retry: defaultRetry()}
	if !is || len(invalid) > 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("pause: %+v, %t, %v", got, is, invalid)
	}
}

func TestParseMarks(t *testing.T) {
	for name, row := range map[string]struct {
		src        SpecSources
		isFunction bool
		// The defaults of these two differ between the systems.
		zeroAfter time.Duration
		typ       ScaleType
		invalid   int
	}{
		"no key":                    {SpecSources{}, false, 0, "", 0},
		"weir as a template label":  {SpecSources{TemplateLabels: map[string]string{"weir/function": "true"}}, true, DefaultIdleTimeout, ScaleTypeCapacity, 0},
		"openfaas without a value":  {SpecSources{Labels: map[string]string{"faas_function": ""}}, true, DefaultIdleTimeout, ScaleTypeRPS, 0},
		"openfaas as an annotation": {SpecSources{Annotations: map[string]string{"faas_function": "x"}}, true, DefaultIdleTimeout, ScaleTypeRPS, 0},
		"slimfaas in capitals":      {SpecSources{TemplateAnnotations: map[string]string{"SlimFaas/Function": "True"}}, true, SlimFaasIdleTimeout, ScaleTypeCapacity, 0},
		"slimfaas false":            {SpecSources{TemplateAnnotations: map[string]string{"SlimFaas/Function": "false"}}, false, 0, "", 0},
		"slimfaas invalid":          {SpecSources{TemplateAnnotations: map[string]string{"SlimFaas/Function": "ture"}}, false, 0, "", 1},
		"weir false, openfaas":      {SpecSources{Annotations: map[string]string{"weir/function": "false"}, Labels: map[string]string{"faas_function": "x"}}, false, 0, "", 0},
		"weir over openfaas":        {SpecSources{TemplateLabels: map[string]string{"weir/function": "true"}, Labels: map[string]string{"faas_function": "x"}}, true, DefaultIdleTimeout, ScaleTypeCapacity, 0},
		"openfaas over slimfaas":    {SpecSources{TemplateAnnotations: map[string]string{"SlimFaas/Function": "true", "faas_function": ""}}, true, DefaultIdleTimeout, ScaleTypeRPS, 0},
		"misspelled":                {SpecSources{Annotations: map[string]string{"weir/functon": "true"}}, false, 0, "", 1},
		"weir invalid, slimfaas":    {SpecSources{Annotations: map[string]string{"weir/function": "oui", "SlimFaas/Function": "1"}}, true, SlimFaasIdleTimeout, ScaleTypeCapacity, 1},
	} {
		spec, isFunction, invalid := Parse(row.src)
		if isFunction != row.isFunction || spec.ZeroAfter != row.zeroAfter || spec.Type != row.typ || len(invalid) != row.invalid {
			t.Errorf("%s: function %t, %+v, %v", name, isFunction, spec, invalid)
		}
	}
}

func TestParsePrecedence(t *testing.T) {
	src := SpecSources{
		Annotations:         map[string]string{"SlimFaas/ReplicasAtStart": "9", "com.openfaas.scale.max": "11"},
		Labels:              map[string]string{"weir/target": "3"},
		TemplateAnnotations: map[string]string{"weir/target": "4", "weir/min": "5", "weir/at-start": "7", "weir/function": "true"},
		TemplateLabels:      map[string]string{"weir/min": "6", "com.openfaas.scale.max": "12", "weir/max": "13", "weir/zero": "true"},
	}
	got, _, invalid := Parse(src)
	want := Spec{
		Min: 5, Max: 13, AtStart: 7, Target: 3, ScaleToZero: true,
		Type: ScaleTypeCapacity, Proportion: 0.9, ZeroAfter: DefaultIdleTimeout, Retry: defaultRetry(),
	}
	if len(invalid) > 0 || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, invalid)
	}
	// If min 0 and zero false contradict, the system with the higher precedence applies.
	for _, row := range []struct {
		min, zero string
		want      bool
	}{
		{"weir/min", "com.openfaas.scale.zero", true},
		{"SlimFaas/ReplicasMin", "com.openfaas.scale.zero", false},
	} {
		spec, _, invalid := Parse(marked(systemWeir, map[string]string{row.min: "0", row.zero: "false"}))
		if spec.ScaleToZero != row.want || spec.Min != 1 || len(invalid) > 0 {
			t.Errorf("%s=0 with %s=false: %+v, %v", row.min, row.zero, spec, invalid)
		}
	}
}

func TestParseInvalid(t *testing.T) {
	for _, row := range []struct {
		by         labelSystem
		key, value string
		expected   string // part of it
	}{
		{systemWeir, "weir/min", "-1", "from 0 to 10000"},
		{systemWeir, "weir/min", "two", "from 0 to 10000"},
		{systemWeir, "weir/min", "99999999999999999999", "from 0 to 10000"},
		{systemWeir, "weir/max", "0", "from 1 to 10000"},
		{systemWeir, "weir/max", "10001", "from 1 to 10000"},
		{systemWeir, "weir/type", "latency", "capacity, rps, cpu, queue"},
		{systemOpenFaaS, "com.openfaas.scale.type", "ram", "capacity, rps, cpu, queue"},
		{systemWeir, "weir/target", "NaN", "more than 0"},
		{systemWeir, "weir/target", "Inf", "more than 0"},
		{systemWeir, "weir/target", "0", "more than 0"},
		{systemWeir, "weir/target", "-4", "more than 0"},
		{systemWeir, "weir/target", "1e9", "at most 1000000"},
		{systemWeir, "weir/target", "0x10", "more than 0"},
		{systemWeir, "weir/target", "500m", "more than 0"},
		{systemSlimFaas, "SlimFaas/NumberParallelRequestPerPod", "0", "from 1"},
		{systemSlimFaas, "SlimFaas/NumberParallelRequest", "0", "from 1"},
		{systemWeir, "weir/target-proportion", "90", "0.01 to 1"},
		{systemWeir, "weir/target-proportion", "0", "0.01 to 1"},
		{systemWeir, "weir/target-proportion", "1.01", "0.01 to 1"},
		{systemWeir, "weir/target-proportion", "nan", "0.01 to 1"},
		{systemWeir, "weir/zero", "ture", "true or false"},
		{systemWeir, "weir/zero-after", "0", "from 1s"},
		{systemWeir, "weir/zero-after", "5 moments", "a duration"},
		{systemWeir, "weir/zero-after", "-5m", "from 1s"},
		{systemWeir, "weir/zero-after", "10000h", "365d"},
		{systemSlimFaas, "SlimFaas/TimeoutSecondBeforeSetReplicasMin", "-5", "whole seconds"},
		{systemSlimFaas, "SlimFaas/TimeoutSecondBeforeSetReplicasMin", "9223372036854775807", "whole seconds"},
		{systemWeir, "weir/down-window", "2h", "at most 1h"},
		{systemWeir, "weir/at-start", "21", "at most max, which is 20"},
		{systemWeir, "weir/concurrency", "-1", "from 0"},
		{systemWeir, "weir/retry-attempts", "0", "from 1 to 10000"},
		{systemOpenFaaS, "com.openfaas.retry.attempts", "-1", "from 0 to 10000"},
		{systemOpenFaaS, "com.openfaas.retry.attempts", "10001", "from 0 to 10000"},
		{systemWeir, "weir/retry-codes", "429,5xx", "status codes from 300 to 599"},
		{systemWeir, "weir/retry-codes", "429 503", "status codes from 300 to 599"},
		{systemWeir, "weir/retry-codes", "200", "status codes from 300 to 599"},
		{systemOpenFaaS, "com.openfaas.retry.codes", "600", "status codes from 300 to 599"},
		{systemOpenFaaS, "com.openfaas.retry.codes", ",", "status codes from 300 to 599"},
		{systemWeir, "weir/retry-min-wait", "-1s", "from 0 to 24h"},
		{systemOpenFaaS, "com.openfaas.retry.min_wait", "soon", "a duration"},
		{systemWeir, "weir/retry-max-wait", "25h", "from 0 to 24h"},
		{systemOpenFaaS, "com.openfaas.retry.max_wait", "2562048h", "from 0 to 24h"},
		{systemWeir, "weir/upstream-reuse", "often", "auto, on or off"},
		{systemWeir, "weir/retry-jitter", "half", "full, equal, none, exponential"},
		{systemOpenFaaS, "com.openfaas.retry.jitter", "true", "full, equal, none, exponential"},
		{systemWeir, "weir/depends-on", "db,Not_A_Name", `"Not_A_Name" is invalid`},
		{systemWeir, "weir/depends-on", `["a"`, "JSON list"},
		{systemWeir, "weir/depends-on", manyNames(MaxDependsOn + 1), "at most 64"},
		{systemWeir, "weir/schedule", "7:00", "JSON such as"},
		{systemWeir, "weir/schedule", `{"Defaults":{}}`, "unknown field"},
		{systemWeir, "weir/schedule", `{} {}`, "nothing after it"},
		{systemWeir, "weir/schedule", `{"TimeZoneID":"Europe/Pariss"}`, "IANA"},
		{systemWeir, "weir/schedule", `{"TimeZoneID":"Local"}`, "IANA"},
		{systemWeir, "weir/schedule", `{"TimeZoneID":"../UTC"}`, "IANA"},
		{systemWeir, "weir/schedule", `{"Default":{"WakeUp":["24:00"]}}`, "00:00 to 23:59"},
		{systemWeir, "weir/schedule", `{"Default":{"WakeUp":["+7:00"]}}`, "00:00 to 23:59"},
		{systemWeir, "weir/schedule", `{"Default":{"ScaleDownTimeout":[{"Time":"7","Value":1}]}}`, "00:00 to 23:59"},
		{systemWeir, "weir/schedule", `{"Default":{"ScaleDownTimeout":[{"Time":"07:00","Value":-1}]}}`, "Value of 07:00"},
		{systemWeir, "weir/schedule", `{"Default":{"WakeUp":[` + strings.Repeat(`"07:00",`, maxScheduleEntries) + `"07:00"]}}`, "at most 1440"},
		{systemWeir, "weir/start-with-any", "maybe", "true or false"},
		{systemWeir, "weir/port", "0", "from 1 to 65535"},
		{systemWeir, "weir/metrics-port", "http", "from 1 to 65535"},
		{systemWeir, "weir/colour", "1", "weir/function, weir/min, weir/max"},
		{systemWeir, "weir/mim", "1", "the key weir/min"},
		{systemWeir, "weir/Min", "1", "the key weir/min"},
		{systemOpenFaaS, "com.openfaas.scale.zero_duration", "5m", "the key com.openfaas.scale.zero-duration"},
		{systemOpenFaaS, "com.openfass.scale.min", "1", "the key com.openfaas.scale.min"},
		{systemOpenFaaS, "zero_duration", "5m", "the key com.openfaas.scale.zero-duration"},
		{systemSlimFaas, "Slimfaas/ReplicaMin", "1", "the key SlimFaas/ReplicasMin"},
	} {
		// A second setting, at-start, must still be read.
		annotations := map[string]string{row.key: row.value}
		if row.key != "weir/at-start" {
			annotations["weir/at-start"] = "5"
		}
		got, isFunction, invalid := Parse(marked(row.by, annotations))
		if !isFunction || len(invalid) != 1 {
			t.Errorf("%s=%q: function %t, invalid %v; want one", row.key, truncate(row.value), isFunction, invalid)
			continue
		}
		s := invalid[0]
		if s.Object != "Deployment shop/cart, annotation" || s.Key != row.key || s.Value != row.value || !strings.Contains(s.Expected, row.expected) {
			t.Errorf("%s=%q: %+v, want expected %q", row.key, truncate(row.value), s, row.expected)
		}
		want, _, _ := Parse(marked(row.by, map[string]string{"weir/at-start": "5"}))
		if row.key == "weir/at-start" {
			want.AtStart = 0
		}
		got.DependsOn, got.DependsOnKey = nil, "" // valid names are used
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s=%q: got %+v, want the default: %+v", row.key, truncate(row.value), got, want)
		}
	}
}

func manyNames(n int) string {
	var names []string
	for i := range n {
		names = append(names, "f"+strings.Repeat("x", i))
	}
	// Names have at most 63 characters; then another first letter makes them different.
	for i := range names {
		if len(names[i]) > 60 {
			names[i] = "g" + names[i][:i-55]
		}
	}
	return strings.Join(names, ",")
}

func TestParseContradictions(t *testing.T) {
	// max applies.
	spec, _, invalid := Parse(marked(systemOpenFaaS, map[string]string{"weir/min": "8", "com.openfaas.scale.max": "3"}))
	if spec.Min != 1 || spec.Max != 3 || len(invalid) != 1 || invalid[0].Key != "weir/min" || !strings.Contains(invalid[0].Expected, "at most com.openfaas.scale.max, which is 3") {
		t.Errorf("min above max: %+v, %v", spec, invalid)
	}
	spec, _, invalid = Parse(marked(systemWeir, map[string]string{"weir/min": "0", "weir/zero": "false"}))
	if spec.ScaleToZero || spec.Min != 1 || len(invalid) != 1 || invalid[0].Key != "weir/min" {
		t.Errorf("min 0 with zero false: %+v, %v", spec, invalid)
	}
	// An invalid value is replaced by the default, not by that of another system.
	spec, _, invalid = Parse(marked(systemWeir, map[string]string{"weir/min": "many", "com.openfaas.scale.min": "4"}))
	if spec.Min != 1 || len(invalid) != 1 {
		t.Errorf("an invalid value and a valid one: %+v, %v", spec, invalid)
	}
	// Two settings read this key, but it is reported once.
	spec, _, invalid = Parse(marked(systemSlimFaas, map[string]string{"SlimFaas/NumberParallelRequestPerPod": "lots"}))
	if len(invalid) != 1 || spec.Target != 0 || spec.Concurrency != 0 {
		t.Errorf("one key, two settings: %+v, %v", spec, invalid)
	}
}

// If both waits are set, the maximum applies; otherwise the one that is set.
func TestParseRetryWaits(t *testing.T) {
	for _, row := range []struct {
		by          labelSystem
		least, most string
		min, max    time.Duration
	}{
		{systemWeir, "5m", "1m", 10 * time.Second, time.Minute},
		{systemWeir, "5m", "3s", 3 * time.Second, 3 * time.Second},
		{systemSlimFaas, "5m", "1m", 2 * time.Second, time.Minute},
		{systemSlimFaas, "5m", "1s", time.Second, time.Second},
	} {
		spec, _, invalid := Parse(marked(row.by, map[string]string{"weir/retry-min-wait": row.least, "com.openfaas.retry.max_wait": row.most}))
		if spec.Retry.MinWait != row.min || spec.Retry.MaxWait != row.max {
			t.Errorf("%s: %s to %s is %s to %s", functionMarkerKeys[row.by], row.least, row.most, spec.Retry.MinWait, spec.Retry.MaxWait)
		}
		if len(invalid) != 1 || invalid[0].Key != "weir/retry-min-wait" || !strings.Contains(invalid[0].Expected, "at most com.openfaas.retry.max_wait, which is ") {
			t.Errorf("%s: %s to %s: %v", functionMarkerKeys[row.by], row.least, row.most, invalid)
		}
	}
	spec, _, invalid := Parse(marked(systemWeir, map[string]string{"weir/retry-min-wait": "1m", "weir/retry-max-wait": "60"}))
	if len(invalid) > 0 || spec.Retry.MinWait != time.Minute || spec.Retry.MaxWait != time.Minute {
		t.Errorf("equal waits: %+v, %v", spec.Retry, invalid)
	}
}

func TestParseTargetFollowsType(t *testing.T) {
	spec, _, invalid := Parse(marked(systemWeir, map[string]string{"weir/type": "cpu", "weir/target": "250m"}))
	if len(invalid) > 0 || spec.Target != 250 {
		t.Errorf("cpu: %+v, %v", spec, invalid)
	}
	// 10 concurrent requests are not 10 requests per second.
	spec, _, invalid = Parse(marked(systemSlimFaas, map[string]string{"weir/type": "rps", "SlimFaas/NumberParallelRequestPerPod": "10"}))
	if len(invalid) > 0 || spec.Target != 0 || spec.AsyncPerReplica != 10 {
		t.Errorf("rps: %+v, %v", spec, invalid)
	}
}

func TestTargetFor(t *testing.T) {
	for _, row := range []struct {
		spec Spec
		max  int
		want float64
	}{
		{Spec{Type: ScaleTypeCapacity}, 0, 50},
		{Spec{Type: ScaleTypeCapacity}, 5, 5},
		{Spec{Type: ScaleTypeCapacity, Concurrency: 7}, 0, 7},
		{Spec{Type: ScaleTypeCapacity, Target: 4}, 5, 4},
		{Spec{Type: ScaleTypeQueue}, 5, 5},
		{Spec{Type: ScaleTypeRPS}, 5, 50},
		{Spec{Type: ScaleTypeCPU}, 5, 500},
		{Spec{Type: ScaleTypeCPU, Target: 100}, 5, 100},
	} {
		if got := row.spec.TargetPerReplica(row.max); got != row.want {
			t.Errorf("%+v with max_inflight %d: %g, want %g", row.spec, row.max, got, row.want)
		}
	}
}

// TestDefaults compares the constants with the table of settings.
func TestDefaults(t *testing.T) {
	d, _, _ := Parse(SpecSources{Annotations: map[string]string{"weir/function": "true"}})
	slim, _, _ := Parse(marked(systemSlimFaas, nil))
	if d.Max != DefaultMaxReplicas || d.Proportion != DefaultTargetUtilization || d.ZeroAfter != DefaultIdleTimeout || slim.ZeroAfter != SlimFaasIdleTimeout {
		t.Errorf("%+v, SlimFaas %+v", d, slim)
	}
	if d.Retry.MinWait != DefaultRetryMinWait || d.Retry.MaxWait != DefaultRetryMaxWait ||
		slim.Retry.MinWait != SlimFaasRetryMinWait || slim.Retry.MaxWait != SlimFaasRetryMaxWait {
		t.Errorf("waits %+v, SlimFaas %+v", d.Retry, slim.Retry)
	}
}

func TestInvalidSettingString(t *testing.T) {
	_, _, invalid := Parse(SpecSources{
		Kind: KindStatefulSet, Namespace: "ns", Name: "db",
		TemplateLabels: map[string]string{"weir/function": "true", "weir/min": "x\ny" + strings.Repeat("z", 500)},
	})
	got := invalid[0].String()
	want := `StatefulSet ns/db, template label: weir/min="x\nyzz`
	if !strings.HasPrefix(got, want) || len(got) > 400 || !strings.Contains(got, ": expected a whole number from 0 to 10000") {
		t.Errorf("got %s", got)
	}
}

// checkSpec returns an error if a field is outside of its limits.
func checkSpec(s *Spec) error {
	switch {
	case s.Min < 1 || s.Min > s.Max || s.Max > MaxReplicas:
		return fmt.Errorf("min %d, max %d", s.Min, s.Max)
	case s.AtStart < 0 || s.AtStart > s.Max:
		return fmt.Errorf("at start %d of %d", s.AtStart, s.Max)
	case s.ReplicasOnWake() < 1 || s.ReplicasOnWake() > s.Max:
		return fmt.Errorf("wake %d of %d", s.ReplicasOnWake(), s.Max)
	case !(s.Proportion >= MinTargetUtilization && s.Proportion <= 1):
		return fmt.Errorf("proportion %g", s.Proportion)
	case !(s.Target >= 0 && s.Target <= MaxTarget) || !(s.TargetPerReplica(0) > 0) || !(s.TargetPerReplica(3) > 0):
		return fmt.Errorf("target %g, %g", s.Target, s.TargetPerReplica(0))
	case s.ZeroAfter < MinIdleTimeout || s.ZeroAfter > MaxIdleTimeout:
		return fmt.Errorf("zero after %v", s.ZeroAfter)
	case s.DownWindow < 0 || s.DownWindow > MaxScaleDownWindow:
		return fmt.Errorf("down window %v", s.DownWindow)
	case s.Type != ScaleTypeCapacity && s.Type != ScaleTypeRPS && s.Type != ScaleTypeCPU && s.Type != ScaleTypeQueue:
		return fmt.Errorf("type %q", s.Type)
	case s.Concurrency < 0 || s.AsyncConcurrency < 0 || s.Concurrency > MaxConcurrency || s.AsyncConcurrency > MaxConcurrency:
		return fmt.Errorf("concurrency %d, %d", s.Concurrency, s.AsyncConcurrency)
	case s.Port < 0 || s.Port > 65535 || s.MetricsPort < 0 || s.MetricsPort > 65535:
		return fmt.Errorf("ports %d, %d", s.Port, s.MetricsPort)
	case len(s.DependsOn) > MaxDependsOn:
		return fmt.Errorf("%d dependencies", len(s.DependsOn))
	}
	if err := checkRetry(&s.Retry); err != nil {
		return err
	}
	for _, ref := range s.DependsOn {
		if again, err := ParseRef(ref.String(), ""); err != nil || again != ref {
			return fmt.Errorf("depends on %q", ref)
		}
	}
	return nil
}

func checkRetry(r *RetryPolicy) error {
	switch {
	case r.Attempts < 1 || r.Attempts > MaxRetryAttempts:
		return fmt.Errorf("%d attempts", r.Attempts)
	case r.MinWait < 0 || r.MinWait > r.MaxWait || r.MaxWait > MaxRetryWait:
		return fmt.Errorf("waits of %v to %v", r.MinWait, r.MaxWait)
	case r.Jitter != FullJitter && r.Jitter != EqualJitter && r.Jitter != NoJitter:
		return fmt.Errorf("jitter %q", r.Jitter)
	case len(r.Codes) == 0:
		return errors.New("no codes")
	}
	for i, code := range r.Codes {
		if code < 300 || code > 599 || i > 0 && code <= r.Codes[i-1] {
			return fmt.Errorf("codes %v", r.Codes)
		}
	}
	return nil
}

// FuzzParse parses lines of PLACE KEY VALUE.
func FuzzParse(f *testing.F) {
	f.Add("0 weir/function true\n0 weir/min 3\n2 weir/max 2\n1 com.openfaas.scale.zero true")
	f.Add("3 faas_function x\n0 com.openfaas.scale.type cpu\n0 com.openfaas.scale.target 500m\n0 com.openfaas.scale.target-proportion 1e-300")
	f.Add("2 SlimFaas/Function True\n2 SlimFaas/ReplicasMin 0\n2 SlimFaas/NumberParallelRequestPerPod 5\n2 SlimFaas/DependsOn a,b.c,..\n0 weir/mim 2")
	f.Add("2 SlimFaas/Function true\n2 SlimFaas/Schedule {\"TimeZoneID\":\"Europe/Paris\",\"Default\":{\"WakeUp\":[\"07:00\"]}}")
	f.Add("0 weir/function true\n0 weir/zero-after 2562047h47m16.854775807s\n0 weir/down-window -1\n0 weir/at-start 10000\n0 weir/min 10000")
	f.Add("1 faas_function x\n0 com.openfaas.retry.attempts 0\n0 com.openfaas.retry.codes 429,,500\n0 com.openfaas.retry.min_wait 9h\n2 weir/retry-max-wait 3\n3 weir/retry-jitter exponential")
	f.Fuzz(func(t *testing.T, text string) {
		src := SpecSources{Kind: KindDeployment, Namespace: "ns", Name: "f"}
		maps := []*map[string]string{&src.Annotations, &src.Labels, &src.TemplateAnnotations, &src.TemplateLabels}
		for line := range strings.SplitSeq(text, "\n") {
			place, rest, _ := strings.Cut(line, " ")
			key, value, _ := strings.Cut(rest, " ")
			if len(place) != 1 || place[0] < '0' || place[0] > '3' {
				continue
			}
			m := maps[place[0]-'0']
			if *m == nil {
				*m = map[string]string{}
			}
			(*m)[key] = value
		}
		spec, isFunction, invalid := Parse(src)
		for _, s := range invalid {
			if s.Object == "" || s.Key == "" || s.Expected == "" || len(s.String()) > 4096+len(s.Key) {
				t.Errorf("invalid setting %v", s)
			}
		}
		if !isFunction {
			return
		}
		if err := checkSpec(&spec); err != nil {
			t.Errorf("%v of %+v", err, spec)
		}
		if again, _, _ := Parse(src); fmt.Sprint(again) != fmt.Sprint(spec) && spec.Schedule == nil {
			t.Errorf("different results: %+v, %+v", spec, again)
		}
	})
}

func FuzzParseRef(f *testing.F) {
	f.Add("figlet", "openfaas-fn")
	f.Add("figlet.other", "")
	f.Add("a..b", "x")
	f.Add(strings.Repeat("a", 64), "-")
	f.Fuzz(func(t *testing.T, text, namespace string) {
		ref, err := ParseRef(text, namespace)
		if err != nil {
			if ref != (Ref{}) || len(err.Error()) > 1024 {
				t.Errorf("%v: %v", ref, err)
			}
			return
		}
		if !isDNSLabel(ref.Name) || !isDNSLabel(ref.Namespace) {
			t.Errorf("%q in %q is %+v", text, namespace, ref)
		}
		if again, err := ParseRef(ref.String(), "elsewhere"); err != nil || again != ref {
			t.Errorf("%v is parsed as %v, %v", ref, again, err)
		}
	})
}
