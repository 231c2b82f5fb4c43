package quantity

import (
	"math"
	"testing"
)

func TestParse(t *testing.T) {
	for text, want := range map[string]int64{
		"0": 0, "1048576": 1 << 20, "+5": 5, "64Ki": 64 << 10, "512Mi": 512 << 20, "2Gi": 2 << 30, "3Ti": 3 << 40, "1Pi": 1 << 50, "1Ei": 1 << 60,
		"7k": 7e3, "7K": 7e3, "7M": 7e6, "1G": 1e9, "1T": 1e12, "1P": 1e15, "1E": 1e18,
		"1.5Gi": 3 << 29, "0.5k": 500, ".5Mi": 1 << 19, "1e6": 1e6, "129E6": 129e6, "1.5e3": 1500, "1e+3": 1000,
		"128974848000m": 128974848, "1500m": 2, "9223372036854775807": math.MaxInt64, "7Ei": 7 << 60,
	} {
		if got, err := Parse(text); err != nil || got != want {
			t.Errorf("%s: %d, %v, want %d", text, got, err, want)
		}
	}
	for _, text := range []string{
		"", " ", "-1", "1 ", " 1", "1MB", "1mb", "1KB", "1kb", "1gi", "1GI", "1B", "Mi", "1mMi", "1Mim", "1e3Mi", "1e3m", "1e", "0x10", "1_000", "1,5G", "1.2.3",
		"1/3", "0.5", "1e-1", "400m", "NaN", "Inf", "off", "50%", "1e99", "1e999999999", "9223372036854775808", "8Ei", "10E", "1-2", "۱",
	} {
		if got, err := Parse(text); err == nil {
			t.Errorf("%q: %d, want an error", text, got)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"1.5Gi", "1e6", "128974848000m", "-1", "9E"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if n, err := Parse(text); n < 0 || err != nil && n != 0 {
			t.Errorf("%q: %d, %v", text, n, err)
		}
	})
}
