package proctable

import (
	"strings"
	"testing"
)

func FuzzParseLock(f *testing.F) {
	f.Add("lock:\t1: OFDLCK ADVISORY  WRITE -1 00:13:11691 0 EOF\n")
	f.Fuzz(func(t *testing.T, line string) {
		if lock, _, ok := parseLock(line); ok && (lock.File == "" || !strings.Contains(line, lock.File)) {
			t.Errorf("got %+v", lock)
		}
	})
}
