package resource

import (
	"math"
	"strings"
	"testing"
)

func TestParseThreshold(t *testing.T) {
	for _, c := range []struct {
		text string
		want Threshold
		back string
	}{
		{"90%", Threshold{percent: 90}, "90%"},
		{"100%", Threshold{percent: 100}, "100%"},
		{"0.5%", Threshold{percent: 0.5}, "0.5%"},
		{"99.99%", Threshold{percent: 99.99}, "99.99%"},
		{"090%", Threshold{percent: 90}, "90%"},
		{"200Mi", Threshold{absolute: 200 << 20}, "200Mi"},
		{"1024Ki", Threshold{absolute: 1 << 20}, "1Mi"},
		{"1Ti", Threshold{absolute: 1 << 40}, "1Ti"},
		{"2Gi", Threshold{absolute: 2 << 30}, "2Gi"},
		{"3k", Threshold{absolute: 3000}, "3k"},
		{"3K", Threshold{absolute: 3000}, "3k"},
		{"5M", Threshold{absolute: 5e6}, "5M"},
		{"5G", Threshold{absolute: 5e9}, "5G"},
		{"5T", Threshold{absolute: 5e12}, "5T"},
		{"900", Threshold{absolute: 900}, "900"},
		{"1", Threshold{absolute: 1}, "1"},
		{"9223372036854775807", Threshold{absolute: math.MaxInt64}, "9223372036854775807"},
		{"off", Threshold{}, "off"},
	} {
		m, err := ParseThreshold(c.text)
		if err != nil || m != c.want || m.String() != c.back {
			t.Errorf("%q: %+v, %q, %v", c.text, m, m.String(), err)
		}
		if again, err := ParseThreshold(m.String()); err != nil || again != m {
			t.Errorf("%q is parsed as %+v, %v", m.String(), again, err)
		}
		if c.want.Off() != (c.text == "off") || c.want.Absolute() != (c.want.absolute > 0) {
			t.Errorf("%q: off %v, absolute %v", c.text, c.want.Off(), c.want.Absolute())
		}
	}
}

func TestInvalidThresholds(t *testing.T) {
	for _, text := range []string{
		"", " ", "abc", "-1", "0", "0%", "0.0%", "-0%", "-1%", "120%", "100.1%", "90 %", " 90%", "90% ", "%", ".%",
		"90%%", "NaN%", "Inf%", "1e1%", "0x10%", "1_0%", "9,5%", "1.2.3%", "٩%", "0.5", "0x10", "1_000", "Mi", "-1Mi", "0Mi",
		"1 Mi", "1MiB", "1mi", "9223372036854775808", "9223372036854775807k", "8388608Ti", "OFF", "Off", "none", "90%off", "1\x00", "1\n",
	} {
		if m, err := ParseThreshold(text); err == nil || !strings.HasPrefix(err.Error(), "a percentage such as 90%, a size such as 200Mi, or off") || m != (Threshold{}) {
			t.Errorf("%q: %+v, %v", text, m, err)
		}
	}
}

func TestThresholdOfLimit(t *testing.T) {
	const all = math.MaxUint64
	for _, c := range []struct {
		text  string
		limit uint64
		used  uint64
		ok    bool
		free  uint64
	}{
		{"90%", 1000, 900, true, 900},
		{"29%", 100, 29, true, 29}, // 0.29*100 is 28.999…
		{"90%", 10, 9, true, 9},
		{"90%", 1, 1, true, 1},
		{"1%", 3, 1, true, 0}, // at least 1 may be used
		{"90%", 0, 0, false, 0},
		{"100%", all, all, true, all},
		{"100%", all - 1, all - 1, true, all - 1},
		{"50%", all, 1 << 63, true, 1 << 63},
		{"900", 0, 900, true, 900},
		{"900", 10, 900, true, 900},
		{"off", 1000, 0, false, 0},
	} {
		m, err := ParseThreshold(c.text)
		if err != nil {
			t.Fatal(err)
		}
		if used, ok := MaxUsed(m, c.limit); used != c.used || ok != c.ok {
			t.Errorf("%s of %d: %d, %v, want %d, %v", c.text, c.limit, used, ok, c.used, c.ok)
		}
		if free := MinFree(m, c.limit); free != c.free {
			t.Errorf("%s of %d: %d free, want %d", c.text, c.limit, free, c.free)
		}
	}
}

func FuzzThreshold(f *testing.F) {
	for _, s := range []string{"90%", "0.5%", "200Mi", "900", "off", "", "120%", "NaN%", "8388608Ti", "1e-300%", "0.000001%"} {
		f.Add(s, uint64(1000))
	}
	f.Fuzz(func(t *testing.T, text string, limit uint64) {
		m, err := ParseThreshold(text)
		if err != nil {
			if m != (Threshold{}) {
				t.Fatalf("%q: %+v with an error", text, m)
			}
			return
		}
		if again, err := ParseThreshold(m.String()); err != nil || again != m {
			t.Fatalf("%q is %q is %+v, %v", text, m, again, err)
		}
		if m.Off() != (text == "off") || m.percent < 0 || m.percent > 100 || m.absolute > math.MaxInt64 || m.percent > 0 && m.absolute > 0 {
			t.Fatalf("%q: %+v", text, m)
		}
		used, ok := MaxUsed(m, limit)
		if ok != (!m.Off() && (limit > 0 || m.Absolute())) || ok && (used == 0 || !m.Absolute() && used > limit) {
			t.Fatalf("%q of %d: %d, %v", text, limit, used, ok)
		}
		if !m.Absolute() && MinFree(m, limit) > limit {
			t.Fatalf("%q of %d: %d free", text, limit, MinFree(m, limit))
		}
	})
}
