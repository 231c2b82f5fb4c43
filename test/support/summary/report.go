package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const modulePrefix = "github.com/weir-run/weir/"

var (
	// framing matches the lines that go test prints only with -v or -json.
	framing = regexp.MustCompile(`^(=== [A-Z]+ |PASS\n)`)
	// logLine matches the first line of a message of t.Log or t.Skip.
	logLine = regexp.MustCompile(`(?m)^ +\S+\.go:\d+: (.*)$`)
)

// event is described by go doc test2json.
type event struct{ Action, Package, Test, Output string }

// outputs has the output of a package's unfinished tests by their names, and its own under "".
type outputs map[string][]byte

// report collects the results of a run. Subtests count as tests.
type report struct {
	out      io.Writer
	running  map[string]outputs // by package
	reasons  map[string]int     // the number of tests that were skipped for each
	failures []string           // tests and packages
	notJSON  bool

	passed, failed, skipped int
}

func newReport(out io.Writer) *report {
	return &report{out: out, running: map[string]outputs{}, reasons: map[string]int{}}
}

func (r *report) read(line string) {
	var e event
	if err := json.Unmarshal([]byte(line), &e); err != nil {
		r.notJSON = true
		fmt.Fprint(r.out, line)
		return
	}
	e.Package = strings.TrimPrefix(e.Package, modulePrefix)
	switch e.Action {
	case "build-output":
		fmt.Fprint(r.out, e.Output)
	case "start":
		r.running[e.Package] = outputs{}
	case "output":
		if tests := r.running[e.Package]; tests != nil && !framing.MatchString(e.Output) {
			tests[e.Test] = append(tests[e.Test], e.Output...)
		}
	case "pass", "fail", "skip":
		if e.Test == "" {
			r.endPackage(e)
		} else {
			r.endTest(e)
		}
	}
}

func (r *report) endTest(e event) {
	output := string(r.running[e.Package][e.Test])
	delete(r.running[e.Package], e.Test)
	switch e.Action {
	case "pass":
		r.passed++
	case "skip":
		r.skipped++
		r.reasons[cmp.Or(lastMessage(output), e.Test+" gives no reason")]++
	case "fail":
		r.failed++
		r.failures = append(r.failures, e.Package+" "+e.Test)
		fmt.Fprintf(r.out, "\n=== %s %s\n%s", e.Package, e.Test, output)
	}
}

func lastMessage(output string) string {
	messages := logLine.FindAllStringSubmatch(output, -1)
	if len(messages) == 0 {
		return ""
	}
	return strings.TrimSpace(messages[len(messages)-1][1])
}

func (r *report) endPackage(e event) {
	tests := r.running[e.Package]
	delete(r.running, e.Package)
	if e.Action == "skip" { // it has no tests
		return
	}
	own := string(tests[""])
	delete(tests, "")
	if e.Action == "fail" {
		r.failures = append(r.failures, e.Package)
		// The text of a crash or a timeout belongs to a test that never ends.
		for _, name := range slices.Sorted(maps.Keys(tests)) {
			fmt.Fprintf(r.out, "\n=== %s %s did not finish\n%s", e.Package, name, tests[name])
		}
	}
	fmt.Fprint(r.out, own)
}

func (r *report) printProgress() {
	doing := "compiling"
	if len(r.running) > 0 {
		doing = "testing " + strings.Join(slices.Sorted(maps.Keys(r.running)), ", ")
	}
	fmt.Fprintf(r.out, "...\t%d passed, %d failed; %s\n", r.passed, r.failed, doing)
}

// finish prints the summary, and reports whether the run has passed.
func (r *report) finish() bool {
	reasons := slices.SortedFunc(maps.Keys(r.reasons), func(a, b string) int {
		return cmp.Or(r.reasons[b]-r.reasons[a], cmp.Compare(a, b))
	})
	if len(reasons) > 0 {
		fmt.Fprintln(r.out, "\nSkipped:")
	}
	for _, reason := range reasons {
		fmt.Fprintf(r.out, "%5d  %s\n", r.reasons[reason], reason)
	}
	if len(r.failures) > 0 {
		fmt.Fprintf(r.out, "\nFailed, with the output above:\n  %s\n", strings.Join(r.failures, "\n  "))
	}
	fmt.Fprintf(r.out, "\nTests and subtests: %d passed, %d failed, %d skipped.\n", r.passed, r.failed, r.skipped)
	return len(r.failures) == 0 && !r.notJSON
}
