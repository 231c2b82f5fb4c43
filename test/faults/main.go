// Command faults checks that the tests find faults. It injects each fault of list.go on its own,
// runs the tests that should find it, and exits with 1 if they pass. It uses the -overlay flag of
// the go command, so the source files do not change.
//
// Run it in the root of the repository: make faults
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// fault is a change of the code that breaks a documented guarantee.
type fault struct {
	guarantee string
	// The text before occurs once in the file, and is replaced by after.
	file, before, after string
	// The tests of the package pkg that match the expression tests must find the fault.
	pkg, tests string
}

func main() {
	log.SetFlags(0)
	only := flag.String("only", "", "inject only the faults whose guarantee or file contains this text")
	flag.Parse()
	selected := slices.DeleteFunc(faults, func(f fault) bool { return !strings.Contains(f.guarantee+"\n"+f.file, *only) })
	if len(selected) == 0 {
		log.Fatalf("no guarantee or file in test/faults/list.go contains %q", *only)
	}
	found := 0
	for _, f := range selected {
		failed, err := f.check()
		if err != nil {
			fmt.Printf("FAIL   %s: %v\n", f.guarantee, err)
			continue
		}
		found++
		fmt.Printf("found  %s: %s\n", f.guarantee, strings.Join(failed, ", "))
	}
	fmt.Printf("%d of %d faults found\n", found, len(selected))
	if found < len(selected) {
		os.Exit(1)
	}
}

var failedTest = regexp.MustCompile(`(?m)^--- FAIL: (\w+)`)

// check returns the names of tests that fail with the fault and pass without it.
func (f fault) check() (failed []string, err error) {
	dir, err := os.MkdirTemp("", "weir-fault-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	overlay, err := f.writeOverlay(dir)
	if err != nil {
		return nil, err
	}
	// GOFLAGS also applies to the programs that tests build.
	output, err := runTests(f.pkg, f.tests, "GOFLAGS="+os.Getenv("GOFLAGS")+" -overlay="+overlay)
	if err == nil {
		return nil, fmt.Errorf("the tests %s of %s pass with the fault, are skipped, or do not exist", f.tests, f.pkg)
	}
	for _, match := range failedTest.FindAllStringSubmatch(output, -1) {
		failed = append(failed, match[1])
	}
	if len(failed) == 0 {
		return nil, fmt.Errorf("go test ended without a failed test: %w\n%.2000s", err, output)
	}
	if output, err := runTests(f.pkg, strings.Join(failed, "|")); err != nil {
		return nil, fmt.Errorf("the tests also fail without the fault:\n%.2000s", output)
	}
	return failed, nil
}

// writeOverlay writes the file with the fault into dir, and returns the value for -overlay.
func (f fault) writeOverlay(dir string) (string, error) {
	source, err := os.ReadFile(f.file)
	if err != nil {
		return "", err
	}
	if n := strings.Count(string(source), f.before); n != 1 {
		return "", fmt.Errorf("%s contains %q %d times, expected once; update test/faults/list.go", f.file, f.before, n)
	}
	original, err := filepath.Abs(f.file)
	if err != nil {
		return "", err
	}
	changed, overlay := filepath.Join(dir, "changed.go"), filepath.Join(dir, "overlay.json")
	description, _ := json.Marshal(map[string]map[string]string{"Replace": {original: changed}})
	err = errors.Join(
		os.WriteFile(changed, []byte(strings.Replace(string(source), f.before, f.after, 1)), 0o600),
		os.WriteFile(overlay, description, 0o600))
	if err != nil {
		return "", err
	}
	// Otherwise a test that builds a program would seem to find a fault that does not compile.
	if output, err := exec.Command("go", "build", "-overlay", overlay, filepath.Dir(original)).CombinedOutput(); err != nil {
		return "", fmt.Errorf("the fault does not compile; update test/faults/list.go:\n%s", output)
	}
	return overlay, nil
}

func runTests(pkg, tests string, env ...string) (string, error) {
	cmd := exec.Command("go", "test", "-count=1", "-failfast", "-vet=off", "-ldflags=-w", "-parallel=8", "-timeout=5m", "-run=^("+tests+")$", "./"+pkg)
	cmd.Env = append(os.Environ(), env...)
	output, err := cmd.CombinedOutput()
	return string(output), err
}
