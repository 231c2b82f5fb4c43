package main_test

import (
	"fmt"
	"testing"
)

//test:slow
func TestSurplusAlertNeedsHalfAnHour(t *testing.T) {
	t.Parallel()
	type object = map[string]any
	// The cases have a value per minute for each reason, and end in minute 40.
	for name, c := range map[string]struct {
		byReason map[string]string
		fires    bool
	}{
		"none":           {byReason: map[string]string{"": "0x40"}},
		"29 minutes":     {byReason: map[string]string{"": "0x10 stale", "old-version": "_x11 6x29"}},
		"with a break":   {byReason: map[string]string{"": "_x20 0 stale", "calls": "6x19 stale 6x19"}},
		"repaired":       {byReason: map[string]string{"": "_x39 0 0", "old-version": "6x38 stale"}},
		"blocked zero":   {byReason: map[string]string{"direct-requests": "1x40"}, fires: true},
		"another reason": {byReason: map[string]string{"calls": "6x19 stale", "old-version": "_x20 5x20"}, fires: true},
	} {
		series := map[string]string{"weir_leading": "1x40"}
		for reason, values := range c.byReason {
			series[fmt.Sprintf(`weir_surplus_replicas{function_name="f",reason=%q}`, reason)] = values
		}
		firing := []object{}
		if c.fires {
			firing = append(firing, object{"labels": `{alertname="FunctionKeepsSurplus",function_name="f"}`, "value": 1})
		}
		checkAlerts(t, name, series, []object{
			{"eval_time": "40m", "expr": `count by (alertname, function_name) (ALERTS{alertstate="firing"})`, "exp_samples": firing},
		})
	}
}
