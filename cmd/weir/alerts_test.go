package main_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// checkAlerts lets promtool evaluate the alerts for series with a value per minute, and run its checks of expressions.
func checkAlerts(t *testing.T, name string, series map[string]string, checks []map[string]any) {
	t.Helper()
	if _, err := exec.LookPath("promtool"); err != nil {
		t.Skip("promtool is not installed")
	}
	rules, err := filepath.Abs(monitoringDir + "/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	type object = map[string]any
	var input []object
	for metric, values := range series {
		input = append(input, object{"series": metric, "values": values})
	}
	text, _ := json.Marshal(object{"rule_files": []string{rules}, "tests": []object{{"interval": "1m", "input_series": input, "promql_expr_test": checks}}})
	file := filepath.Join(t.TempDir(), "test.json")
	if err := os.WriteFile(file, text, 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("promtool", "test", "rules", file).CombinedOutput(); err != nil {
		t.Errorf("%s: %v\n%s", name, err, out)
	}
}

// promtool evaluates the alerts and the panel Errors for 20 minutes of metrics, with their real windows and delays.
//
//test:slow
func TestAlertsFireOnlyForFaults(t *testing.T) {
	t.Parallel()
	const (
		never, always, many, few = "0x20", "1x20", "0+600x20", "0+200x20"

		ready, inFlight, held = "watchdog_ready", "http_requests_in_flight", "watchdog_requests_held"
		full, retried         = `watchdog_rejected_total{reason="inflight"}`, `weir_repeats_total{cause="refused"}`
	)
	type series = map[string]string
	type object = map[string]any
	slowed := func(cause string) string {
		return fmt.Sprintf(`weir_async_retries_slowed{function_name="f",cause=%q}`, cause)
	}
	pod := func(code int) string { return fmt.Sprintf(`http_requests_total{code="%d"}`, code) }
	gateway := func(code int) string {
		return fmt.Sprintf(`gateway_function_invocation_total{function_name="f",code="%d"}`, code)
	}
	queries := dashboardQueries(t)
	errorsPanel := queries[slices.IndexFunc(queries, func(q string) bool { return strings.Contains(q, `code=~"5..`) })]
	for name, c := range map[string]struct {
		series series
		alerts string
		errors float64
	}{
		"busy pod":               {series: series{ready: strings.Repeat("0 0 1 ", 7), inFlight: strings.Repeat("1 1 0 ", 7), held: never, pod(200): many}},
		"one long job":           {series: series{ready: never, inFlight: always, held: never}},
		"retried rejections":     {series: series{ready: always, pod(200): many, pod(429): few, full: few, retried: few}},
		"some streams end":       {series: series{ready: always, pod(200): many, pod(499): few, gateway(200): many, gateway(499): few}, errors: 0.25},
		"no fwatchdog":           {series: series{pod(500): many}},
		"short outage":           {series: series{slowed("outage"): "0x12 1x5 0x1", slowed("limit"): never}},
		"outage that has ended":  {series: series{slowed("outage"): "1x16 0x3", slowed("limit"): never}},
		"long outage":            {series: series{slowed("outage"): "0x8 1x11", slowed("limit"): never}, alerts: "AsyncRetriesSlowed"},
		"limit with gaps":        {series: series{slowed("outage"): never, slowed("limit"): strings.Repeat("1 0 1 ", 7)}, alerts: "AsyncRetriesSlowed"},
		"limit, then outage":     {series: series{slowed("outage"): "0x14 1x5", slowed("limit"): "0x7 1x6 0x5"}, alerts: "AsyncRetriesSlowed"},
		"unready and idle":       {series: series{ready: never, inFlight: never, held: never}, alerts: "FunctionNotReady"},
		"only held requests":     {series: series{ready: never, inFlight: always, held: always}, alerts: "FunctionNotReady"},
		"errors":                 {series: series{gateway(200): many, gateway(500): few}, alerts: "FunctionFails", errors: 0.25},
		"clients give up":        {series: series{gateway(499): many}, alerts: "FunctionFails", errors: 1},
		"direct errors":          {series: series{ready: always, pod(500): many}, alerts: "FunctionPodFails"},
		"direct clients give up": {series: series{ready: always, pod(499): many}, alerts: "FunctionPodFails"},
		"direct rejections":      {series: series{ready: always, pod(200): many, pod(429): few, full: few, retried: never}, alerts: "FunctionRejectsRequests"},
		"burst that is over":     {series: series{ready: always, pod(200): many, pod(429): "0x14 900+900x1 1800x3", full: "0x14 900+900x1 1800x3", retried: never}},
		"deleted pod":            {series: series{ready: "1x18 stale", pod(429): "0+200x18 stale", full: "0+200x18 stale", retried: never}},
		"lack of memory":         {series: series{ready: always, pod(503): few, `watchdog_rejected_total{reason="memory"}`: few}, alerts: "FunctionLacksResources FunctionRejectsRequests"},
	} {
		c.series["weir_leading"] = always
		firing := []object{}
		for alert := range strings.FieldsSeq(c.alerts) {
			firing = append(firing, object{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
		}
		checks := []object{
			{"eval_time": "20m", "expr": `count by (alertname) (ALERTS{alertstate="firing"})`, "exp_samples": firing},
			{"eval_time": "20m", "expr": "round(sum(" + errorsPanel + "), 0.01) or vector(0)", "exp_samples": []object{{"labels": "{}", "value": c.errors}}},
		}
		checkAlerts(t, name, c.series, checks)
	}
}

// Three alerts report single events, whose counters do not exist before the first one. In each case,
// something happens in minute 70, when the events of minute 0 are too old for all three.
//
//test:slow
func TestScrapeGapRepeatsNoAlert(t *testing.T) {
	t.Parallel()
	const (
		steady, oneFailure = "1x220", "1x69 0 1x149"
		target             = `job="weir",instance="a"`
	)
	type object = map[string]any
	for name, c := range map[string]struct {
		up, counter string
		fires       bool
	}{
		"one failed scrape":        {oneFailure, "7x69 stale 7x149", false},
		"scrapes fail for 80 min":  {"1x69 0x79 1x70", "7x69 stale _x79 7x70", false},
		"Prometheus is down":       {"1x69 _x20 1x130", "7x69 _x20 7x130", false},
		"restart":                  {oneFailure, "7x69 stale", false},
		"first event":              {steady, "_x70 1x150", true},
		"another event":            {steady, "7x69 8x150", true},
		"first event in a gap":     {oneFailure, "_x71 1x149", true},
		"event in a long gap":      {"1x69 0x79 1x70", "7x69 stale _x79 8x70", true},
		"same count after restart": {oneFailure, "1x69 stale _x69 1x80", true},
	} {
		// Another instance is the leader, and is always scraped.
		series := map[string]string{
			"weir_leading": steady, `up{job="weir",instance="b"}`: steady, "up{" + target + "}": c.up,
			`weir_async_dead_letters_total{function_name="f",reason="status",` + target + "}": c.counter,
			`weir_refusals_total{function_name="f",reason="queue_full",` + target + "}":       c.counter,
			`weir_async_store_losses_total{stream="queue",` + target + "}":                    c.counter,
		}
		fired := []object{}
		if c.fires {
			for _, alert := range []string{"AsyncCallsFailed", "AsyncStoreFull", "AsyncStoreLostData"} {
				fired = append(fired, object{"labels": fmt.Sprintf("{alertname=%q}", alert), "value": 1})
			}
		}
		checkAlerts(t, name, series, []object{
			{"eval_time": "220m", "expr": `count by (alertname) (last_over_time(ALERTS[155m]))`, "exp_samples": fired},
			{"eval_time": "220m", "expr": "ALERTS", "exp_samples": []object{}},
		})
	}
}
