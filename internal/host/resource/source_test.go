package resource

import (
	"strings"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"
)

func TestMaxFile(t *testing.T) {
	f := fileReader{root: fstest.MapFS{
		"long":    {Data: make([]byte, maxFileSize-1)},
		"toolong": {Data: make([]byte, maxFileSize)},
	}}
	if text, err := f.readFile("long"); err != nil || len(text) != maxFileSize-1 {
		t.Errorf("%d bytes, %v", len(text), err)
	}
	if _, err := f.readFile("toolong"); err == nil {
		t.Error("no error")
	}
}

func FuzzNumbers(f *testing.F) {
	for _, s := range []string{"1\n", "max\n", "max", "", "\n", "-1", "9223372036854771712\n", "18446744073709551616", "1 2", "٣"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		n, ok := parseNumber(text)
		if ok && strings.Trim(strings.TrimSuffix(string(text), "\n"), "0123456789") != "" {
			t.Fatalf("%q is %d", text, n)
		}
		limit, limitOk := parseLimit(text)
		if ok && (!limitOk || limit != n && limit != 0) || limit >= noLimit {
			t.Fatalf("%q: number %d, limit %d, %v", text, n, limit, limitOk)
		}
		line := append([]byte("name "), text...)
		if m, ok2 := statField(line, "name"); ok && (!ok2 || m != n) {
			t.Fatalf("%q: %d, %v", line, m, ok2)
		}
	})
}

// A move to another cgroup, or a new process of the handler, must be found even if samples are rare.
func TestReuseEndsWithReadsOrTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newResultTTL(2)
		for i, want := range []bool{true, true, false} {
			if r.isValid() != want {
				t.Errorf("read %d: reused %t", i, !want)
			}
		}
		r = newResultTTL(processSearchInterval)
		if time.Sleep(10 * time.Second); r.isValid() {
			t.Error("reused after a rest")
		}
	})
}
