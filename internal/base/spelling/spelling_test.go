package spelling

import (
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestBool(t *testing.T) {
	for want, texts := range map[bool]string{true: "true|TRUE|tRue|yes|Yes|Y|on|ON|1|t| yes\n", false: "false|no|NO|n|off|Off|0|F|\toff "} {
		for text := range strings.SplitSeq(texts, "|") {
			if got, ok := ParseBool(text); !ok || got != want {
				t.Errorf("Bool(%q) = %v, %v", text, got, ok)
			}
		}
	}
	for _, text := range []string{"", "ture", "2", "y es", `"true"`} {
		if _, ok := ParseBool(text); ok {
			t.Errorf("Bool accepts %q", text)
		}
	}
}

func TestDuration(t *testing.T) {
	for text, want := range map[string]string{
		"90": "90s", "+5": "5s", "-5": "-5s", "1h30m": "90m", " 5m\n": "5m", "5min": "5m", "5 Mins": "5m", "1d": "24h", "1.5 days": "36h",
		"2 hours": "2h", "30 sec": "30s", "1h 30m": "90m", "1H30M": "90m", "1d12h": "36h", "2w": "336h", "500 ms": "500ms", ".5 h": "30m",
		"1 hour, 30 minutes": "90m", "1 hour and 1 second": "1h1s",
	} {
		expected, _ := time.ParseDuration(want)
		if got, ok := ParseDuration(text); !ok || got != expected {
			t.Errorf("Duration(%q) = %v, %v, want %s", text, got, ok, want)
		}
	}
	for _, text := range []string{"", "min", "1.5", "1,5h", "1 5m", "1h 30", "1h,", "1h and", "5M", "1 month", "-1d", "1h -5m", "1e3s", "1..2d", "5 m s",
		"5\u00a0min", "20000w", "15000w 15000w", "99999999999"} {
		if got, ok := ParseDuration(text); ok {
			t.Errorf("Duration(%q) = %v", text, got)
		}
	}
}

func TestShare(t *testing.T) {
	for text, want := range map[string]float64{"0.7": 0.7, "70%": 0.7, " 70 % ": 0.7, "1%": 0.01, "100%": 1, "12.5%": 0.125} {
		if got, ok := ParseFraction(text); !ok || got != want {
			t.Errorf("Share(%q) = %v, %v", text, got, ok)
		}
	}
	for _, text := range []string{"", "%", "70%%", "NaN%", "0x1p-1", "0,7"} {
		if _, ok := ParseFraction(text); ok {
			t.Errorf("Share accepts %q", text)
		}
	}
}

// FuzzSpelling: what Go's parsers accept has the same meaning.
func FuzzSpelling(f *testing.F) {
	for _, seed := range []string{"1h30m", "1 hour, 30 minutes", "T", "70%", "1,5", "-0.5s", "15000w 15000w"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		d, ok := ParseDuration(text)
		if want, err := time.ParseDuration(text); err == nil && (!ok || d != want) || d < 0 && !strings.Contains(text, "-") {
			t.Errorf("Duration(%q) = %v, %v", text, d, ok)
		}
		b, ok := ParseBool(text)
		if want, err := strconv.ParseBool(text); err == nil && (!ok || b != want) {
			t.Errorf("Bool(%q) = %v, %v", text, b, ok)
		}
		ParseFraction(text)
	})
}
