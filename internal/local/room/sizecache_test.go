package room

import (
	"os"
	"testing"
)

func TestDamagedSizesAreIgnored(t *testing.T) {
	dir := t.TempDir()
	c := openPeakMemoryCache(dir, "stack.yaml")
	if err := c.write(nil); err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]int64{
		`{"version":1,"peaks":{"a":5}}`:                   5,
		`{"version":2,"peaks":{"a":5}}`:                   0,
		`{"version":1,"peaks":{"a":5`:                     0,
		`{"version":1,"peaks":{"a":-5}}`:                  0,
		`{"version":1,"peaks":{"a":9000000000000000000}}`: 0,
		`{"version":1}`:                                   0,
		``:                                                0,
	} {
		if err := os.WriteFile(c.path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := openPeakMemoryCache(dir, "stack.yaml").peaks["a"]; got != want {
			t.Errorf("%s: got %d, want %d", text, got, want)
		}
	}
}
