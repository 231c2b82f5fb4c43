package repo_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A mark is a line such as //test:idle at the end of a test's comment. The Makefile selects tests by their marks, through
// test/support/marked.sh. A plain go test ignores them.
var marks = []string{
	// The test takes more than about two seconds on a busy machine. It runs in make test-slow instead of make test. Each part of the
	// README keeps a test without this mark; see readmeTests.
	"slow",
	// The test needs a machine that does nothing else, and cannot use a virtual clock. Examples are floods in which no
	// write may time out, and NATS clusters, whose servers take a slow peer for a lost one. It runs in make test-load
	// instead of make test.
	"idle",
	// make test-race also runs this black-box test against a fwatchdog that is built with the race detector. Use it where
	// requests meet a change of the handler's state, a limit or a stop.
	"race",
	// Like race, but for make soak. The tests in test/fwatchdog do not need it, because make soak runs all of them that way.
	"race-soak",
	// The test is a long run on a virtual clock or in one goroutine, which the race detector makes ten times slower.
	// make test-race leaves it out.
	"simulation",
	// The test drives a model one step at a time. make soak runs its many rounds without the race detector, which would
	// make them ten times slower.
	"model",
}

// readmeTests show the parts of the README with the built programs: the limit, two guards, probes, a stop, scaling and a dataset.
var readmeTests = map[string][]string{
	"./test/fwatchdog": {"TestRequestsOverTheLimitAreRejected", "TestLoadThatNeedsTooMuchMemory", "TestDiskSizeThatFileSystemDoesNotEnforce",
		"TestHealthAndReady", "TestDrainWaitsForProbes"},
	"./cmd/weir": {"TestDrain", "TestRunScalesToZeroAndBack", "TestWaitingRequestsAddReplicas", "TestSubmitFromAPipe"},
}

var resemblesMark = regexp.MustCompile(`^//\s*test:\s*\S+$`)

type markedTest struct {
	name, pkg string
	marks     []string
}

// TestMarksSelectTheirTests: no test may join or leave a target unnoticed, whether through a misspelled or misplaced mark,
// or because a marked test in another package has the same name.
func TestMarksSelectTheirTests(t *testing.T) {
	var tests []markedTest
	for _, p := range listPackages(t, root+"/...") {
		directory, _ := inModule(p.ImportPath)
		files, _ := filepath.Glob(filepath.Join(root, directory, "*_test.go"))
		for _, file := range files {
			tests = append(tests, readMarks(t, file, "./"+directory)...)
		}
	}
	for pkg, names := range readmeTests {
		for _, name := range names {
			if !slices.ContainsFunc(tests, func(m markedTest) bool { return m.pkg == pkg && m.name == name && !slices.Contains(m.marks, "slow") }) {
				t.Errorf("make test must run %s in %s", name, pkg)
			}
		}
	}
	for _, mark := range marks {
		pattern, packages := regexp.MustCompile(findMarked(t, "tests", mark)), strings.Fields(findMarked(t, "packages", mark))
		skipsByName := !strings.HasPrefix(mark, "race") // the other marks are passed to -skip in all packages
		for _, test := range tests {
			matches, inPackages := pattern.MatchString(test.name), slices.Contains(packages, test.pkg)
			switch marked := slices.Contains(test.marks, mark); {
			case marked && !(matches && inPackages):
				t.Errorf("marked.sh misses the mark %s of %s in %s", mark, test.name, test.pkg)
			case !marked && matches && (inPackages || skipsByName):
				t.Errorf("%s in %s has the name of a test with the mark %s: rename one of them", test.name, test.pkg, mark)
			}
		}
	}
}

// readMarks returns the tests of a file, and reports its invalid marks.
func readMarks(t *testing.T, path, pkg string) (tests []markedTest) {
	t.Helper()
	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, path, nil, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		t.Fatal(err)
	}
	testByComment := map[*ast.CommentGroup]int{}
	for _, declaration := range file.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && strings.HasPrefix(f.Name.Name, "Test") {
			testByComment[f.Doc] = len(tests)
			tests = append(tests, markedTest{name: f.Name.Name, pkg: pkg})
		}
	}
	for _, comment := range file.Comments {
		for _, line := range comment.List {
			mark, hasPrefix := strings.CutPrefix(line.Text, "//test:")
			if i, ok := testByComment[comment]; ok && slices.Contains(marks, mark) {
				tests[i].marks = append(tests[i].marks, mark)
			} else if hasPrefix || resemblesMark.MatchString(line.Text) {
				t.Errorf("%s: want //test:MARK directly above a test, with one of %v", positions.Position(line.Pos()), marks)
			}
		}
	}
	return tests
}

func findMarked(t *testing.T, what, mark string) string {
	t.Helper()
	out, err := exec.Command(filepath.Join(root, "test/support/marked.sh"), what, mark).CombinedOutput()
	if err != nil {
		t.Fatalf("marked.sh finds no %s with the mark %s: %v: %s", what, mark, err, out)
	}
	return strings.TrimSpace(string(out))
}
