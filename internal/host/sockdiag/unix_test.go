package sockdiag

import "testing"

func FuzzParseUnix(f *testing.F) {
	f.Add([]byte("\x01\x01\x0a\x00inodcookie..\x08\x00\x00\x00\x00abc\x08\x00\x03\x00peer"))
	f.Fuzz(func(t *testing.T, report []byte) {
		visited := false
		if err := parseUnix(report, func(UnixSocket) { visited = true }); visited != (err == nil) {
			t.Errorf("visited: %v, error: %v", visited, err)
		}
	})
}
