package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const sample = "slots 4\n10 1500\n40 0\n"

func compressed(text string) string {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = io.WriteString(w, text)
	_ = w.Close()
	return b.String()
}

func TestReadTraces(t *testing.T) {
	want := []request{{10 * time.Millisecond, 1500 * time.Millisecond}, {50 * time.Millisecond, time.Millisecond}}
	for name, text := range map[string]string{
		"plain.txt":     sample,
		"busy/a.txt.gz": compressed(sample),
		"WINDOWS.TXT":   "\ufeff# a title\r\nSlots 4\r\n\r\n 10\t1500 # slow\r\n40 0",
	} {
		dir := t.TempDir()
		if _, err := readTraces(dir); !errors.Is(err, errNoTraces) {
			t.Errorf("an empty directory: %v", err)
		}
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
		for _, path := range []string{dir, path} {
			got, err := readTraces(path)
			if err != nil || len(got) != 1 || got[0].slots != 4 || !slices.Equal(got[0].requests, want) {
				t.Errorf("%s: %v, %v", path, got, err)
			}
		}
	}
}

func TestInvalidTraces(t *testing.T) {
	for text, want := range map[string]error{
		"":                         errNoRequests,
		"10 20":                    errSlots,
		"slots 0":                  errSlots,
		"s\x00l\x00":               errEncoding,
		sample + "-1 5":            errRequest,
		sample + "1 0.5":           errRequest,
		sample + "1 1 500":         errRequest,
		sample + sample:            errRequest,
		sample + "1767225600000 5": errTooLong,
		compressed(sample)[:30]:    io.ErrUnexpectedEOF,
	} {
		err := new(trace).parse(strings.NewReader(text))
		if !errors.Is(err, want) || strings.HasPrefix(text, sample) && !strings.HasPrefix(err.Error(), "line 4:") {
			t.Errorf("%q: %v, want %v", text, err, want)
		}
	}
}

func FuzzTrace(f *testing.F) {
	f.Add(sample)
	f.Add(sample + "9223372036854775807 9223372036854775807")
	f.Fuzz(func(t *testing.T, text string) {
		var got trace
		if got.parse(strings.NewReader(text)) == nil && (got.slots < 1 || got.length() < 0 || got.length() > maxTraceLength) {
			t.Errorf("%d slots, %s", got.slots, got.length())
		}
	})
}
