package guard

import (
	"testing"

	"github.com/weir-run/weir/watchdog"
)

func TestMarksAreThresholds(t *testing.T) {
	for name, parse := range map[string]func(string) (Mark, error){"ParseUse": ParseUse, "ParseFree": ParseFree} {
		for _, c := range []struct {
			text, printed string
			off, absolute bool
		}{
			{"87.5%", "87.5%", false, false},
			{"200Mi", "200Mi", false, true},
			{"2K", "2k", false, true},
			{"0900", "900", false, true},
			{"off", "off", true, false},
		} {
			m, err := parse(c.text)
			if err != nil || m.String() != c.printed || m.Off() != c.off || m.Absolute() != c.absolute {
				t.Errorf("%s(%q) = %v, %v; Off %t, Absolute %t", name, c.text, m, err, m.Off(), m.Absolute())
			}
			cfg, err := watchdog.FromEnv([]string{"max_memory=" + c.text}, watchdog.ModeInproc)
			if err != nil || cfg.MaxMemory != m {
				t.Errorf("max_memory=%s gives %v, %v; %s gives %v", c.text, cfg.MaxMemory, err, name, m)
			}
		}
		for _, text := range []string{"", "0", "101%", "-1", "much"} {
			if m, err := parse(text); err == nil || m != (Mark{}) {
				t.Errorf("%s(%q) = %v, %v; want an error", name, text, m, err)
			}
		}
	}
}
