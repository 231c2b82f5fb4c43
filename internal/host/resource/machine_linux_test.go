package resource

import (
	"os"
	"path/filepath"
	"testing"
)

func TestMeminfo(t *testing.T) {
	proc := t.TempDir()
	if _, _, err := readMeminfo(proc); err == nil {
		t.Error("no error without the file")
	}
	for text, want := range map[string][2]uint64{
		"MemTotal:  8388608 kB\nMemFree:  1024 kB\nMemAvailable:  6340608 kB\n": {hostTotal, hostAvailable},
		"MemTotal:  8388608 kB\nMemFree:  1024 kB\nCached:  2048 kB\n":          {hostTotal, 3 << 20},
		"MemTotal: many kB\nMemAvailable: 1 kB\n":                               {},
	} {
		if err := os.WriteFile(filepath.Join(proc, "meminfo"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		total, available, err := readMeminfo(proc)
		if [2]uint64{total, available} != want || (err != nil) != (total == 0) {
			t.Errorf("%q: %d, %d, %v", text, total, available, err)
		}
	}
}
