package stack

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

const whole = `functions:
  first:
    fprocess: echo hello
    environment:
      max_inflight: 100
  second:
    fprocess: cat
    labels:
      weir/max: 20
`

func newReader(t *testing.T, text string, emptyFiles ...string) *Reader {
	t.Helper()
	dir := t.TempDir()
	for _, name := range emptyFiles {
		write(t, filepath.Join(dir, name), "")
	}
	r := &Reader{Path: write(t, filepath.Join(dir, "stack.yml"), text)}
	if _, err := r.Read(); err != nil {
		t.Fatal(err)
	}
	return r
}

// A file that is cut at any byte is refused. After a complete line it may be what the user wants,
// and then it counts as shortened.
func TestCutFile(t *testing.T) {
	for n := range len(whole) - 1 {
		r := newReader(t, whole)
		write(t, r.Path, whole[:n])
		_, shortened := r.CurrentChecksum()
		_, err := r.Read()
		text := strings.TrimRight(whole[:n], " \n")
		if complete := strings.HasPrefix(whole, text+"\n") && !strings.HasSuffix(text, ":"); (err == nil) != complete || complete && !shortened {
			t.Errorf("%q: got %v, shortened %t", whole[:n], err, shortened)
		}
	}
}

func TestNewVersions(t *testing.T) {
	changed := strings.Replace(whole, "hello", "bye", 1)
	for text, ok := range map[string]bool{
		changed: true, strings.TrimSpace(changed): true, "functions: {}": true, whole + "      weir/min: 2": true,
		strings.Replace(whole, "20\n", "30", 1): true, strings.Replace(whole, "20\n", "2\n", 1): true,
		changed[:len(changed)-2]: false, changed[:strings.Index(changed, "bye")+2]: false,
	} {
		r := newReader(t, whole)
		write(t, r.Path, text)
		if _, err := r.Read(); (err == nil) != ok {
			t.Errorf("%q: got %v", text, err)
		}
	}
}

// An editor need not end a file with a line break, also if only its first line is left.
func TestOnlyFirstLineIsLeft(t *testing.T) {
	r := newReader(t, "functions: {f: {environment_file: .env}}", ".env")
	for _, text := range []string{"A=1\nB=2", "A=1"} {
		write(t, filepath.Join(filepath.Dir(r.Path), ".env"), text)
		if _, err := r.Read(); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestFileThatIsBeingWritten(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("needs the leases of Linux")
	}
	r := newReader(t, whole)
	f, err := os.Create(r.Path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteString("functions:\n  first: {fprocess: cat}\n"); err != nil {
		t.Fatal(err)
	}
	if _, err := r.Read(); !errors.Is(err, errStillBeingWritten) {
		t.Errorf("while the file is open: got %v", err)
	}
	if sum, _ := r.CurrentChecksum(); sum != r.LastReadChecksum() {
		t.Error("the checksum changes while the file is open")
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	if sum, _ := r.CurrentChecksum(); sum == r.LastReadChecksum() {
		t.Error("the checksum stays when the file is closed")
	}
	if _, err := r.Read(); err != nil {
		t.Error(err)
	}
}

func TestChangesOfEnvironmentFile(t *testing.T) {
	r := newReader(t, "functions: {f: {environment_file: env.yml}}", "env.yml")
	for _, c := range []struct {
		text string
		ok   bool
	}{{"environment:\n  a: one\n", true}, {"", false}, {"environment:\n", false}, {"environment:\n  a: on", false}, {"environment: {}\n", true}} {
		write(t, filepath.Join(filepath.Dir(r.Path), "env.yml"), c.text)
		sum, _ := r.CurrentChecksum()
		before := r.LastReadChecksum()
		if _, err := r.Read(); (err == nil) != c.ok || sum == before || sum != r.LastReadChecksum() {
			t.Errorf("%q: got %v, changed %t, read %t", c.text, err, sum != before, sum == r.LastReadChecksum())
		}
	}
}
