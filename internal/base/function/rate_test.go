package function

import (
	"strings"
	"testing"
)

func TestAsyncRate(t *testing.T) {
	for text, want := range map[string]Rate{
		"0": {}, "10/s": {10, "10/s"}, "0.5/s": {0.5, "0.5/s"}, "90 / Min": {1.5, "90/min"}, "900/h": {0.25, "900/h"}, "86400/d": {1, "86400/d"},
	} {
		var p parser
		if expected := p.readAsyncRate(rawValue{text: text}); expected != "" || p.AsyncRate != want {
			t.Errorf("%q: got %v, %q, want %v", text, p.AsyncRate, expected, want)
		}
	}
	for _, text := range []string{"10", "10/", "/s", "0/s", "-1/s", "NaN/s", "Inf/s", "1,000/h", "1000001/s", "0.0001/s", "10/month", "10/s/s"} {
		var p parser
		if expected := p.readAsyncRate(rawValue{text: text}); !strings.Contains(expected, "500/min") || p.AsyncRate.IsSet() {
			t.Errorf("%q: got %v, %q, want an error with examples", text, p.AsyncRate, expected)
		}
	}
}
