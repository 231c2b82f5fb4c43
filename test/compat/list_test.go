// Package compat tests that nothing disappears which users of a released version rely on.
//
// Each list in testdata has one line for each thing that was released. A test derives the same
// lines from the source or from the running programs, and fails if they differ:
//
//   - A listed line is missing: bring it back, or write its upgrade step into the changelog.
//   - A line is not listed yet: it is promised from the next release on.
//
// go test ./test/compat -update rewrites the lists, so that the diff shows both.
package compat

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the lists in testdata")

// surface is a set of lines, each for one thing that users can rely on.
type surface map[string]bool

func (s surface) add(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

// without returns the lines that are not in other, sorted.
func (s surface) without(other surface) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(s)), func(line string) bool { return other[line] })
}

func readList(t testing.TB, path string) surface {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil && !(*update && errors.Is(err, fs.ErrNotExist)) {
		t.Fatal(err)
	}
	listed := surface{}
	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" {
			listed[line] = true
		}
	}
	return listed
}

// check compares what exists today with the list in a file.
func check(t testing.TB, path string, today surface) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(strings.Join(slices.Sorted(maps.Keys(today)), "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	listed := readList(t, path)
	if missing := listed.without(today); len(missing) > 0 {
		t.Errorf("users rely on these lines of %s, but they no longer hold. Restore them, or add an upgrade step to the changelog and run go test ./test/compat -update:\n\t%s",
			path, strings.Join(missing, "\n\t"))
	}
	if added := today.without(listed); len(added) > 0 {
		t.Errorf("these lines are not in %s. To promise them, run go test ./test/compat -update:\n\t%s", path, strings.Join(added, "\n\t"))
	}
}

// errorLog is a test that records its errors instead of failing.
type errorLog struct {
	testing.TB
	errors []string
}

func (l *errorLog) Errorf(format string, args ...any) {
	l.errors = append(l.errors, fmt.Sprintf(format, args...))
}

// This test is not parallel, because it sets the flag.
func TestListsShowEachChange(t *testing.T) {
	defer func(before bool) { *update = before }(*update)
	for _, c := range []struct {
		update bool
		errors []string // the end of each
		list   string
	}{
		{false, []string{"\tremoved", "\tadded"}, "kept\nremoved\n"},
		{true, nil, "added\nkept\n"},
	} {
		path := filepath.Join(t.TempDir(), "list.txt")
		if err := os.WriteFile(path, []byte("kept\nremoved\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		*update = c.update
		log := &errorLog{TB: t}
		check(log, path, surface{"kept": true, "added": true})
		if !slices.EqualFunc(log.errors, c.errors, strings.HasSuffix) {
			t.Errorf("update %t: errors %q", c.update, log.errors)
		}
		if list, err := os.ReadFile(path); err != nil || string(list) != c.list {
			t.Errorf("update %t: the list is %q (%v), want %q", c.update, list, err, c.list)
		}
	}
}
