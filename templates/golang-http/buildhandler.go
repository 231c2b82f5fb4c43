//go:build ignore

// Command buildhandler builds main.go with the module in function/ as the main module, because Go
// ignores replace, vendor/ and go.work in all others. It changes files in function/, so run it on a copy.
//
//	go run buildhandler.go OUTPUT [FLAGS OF GO BUILD]
//
// golang-http and golang-inproc each have this file, because a build sees only one template.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
)

const (
	handlerDir = "function"
	// templateImport is the path under which main.go and the template's go.mod know the handler.
	templateImport = "handler/function"
	// signalFile exists only in golang-http.
	signalFile = "defaultsignal.go"
)

func main() {
	if err := build(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func build(output string, flags []string) error {
	output, err := filepath.Abs(output)
	if err != nil {
		return err
	}
	command := append([]string{"build", "-o", output}, flags...)
	if err := useHandlerNetrc(); err != nil {
		return err
	}
	if !handlerHas("go.mod") {
		if _, err := runGo(handlerDir, "mod", "init", templateImport); err != nil {
			return err
		}
	}
	handler, err := readModule(handlerDir)
	if err != nil {
		return err
	}
	err = buildAsMainModule(handler, command)
	if err == nil {
		return nil
	}
	// Some handlers build only as a dependency, such as one that imports itself as handler/function.
	if len(handler.Replace) > 0 { // without its replacements, it would be another program
		_, again := runGo(handlerDir, "mod", "edit", "-require="+templateImport+"@v0.0.0", "-replace="+templateImport+"=./")
		if again != nil || buildAsMainModule(handler, command) != nil {
			return err
		}
		return nil
	}
	if _, again := runGo(".", append(command, "-mod=mod", ".")...); again != nil {
		return err
	}
	fmt.Printf("The handler does not build in its own directory, so it was built as the module %s, without its vendor/ and go.work. To use these, correct this:\n%v\n", templateImport, err)
	return nil
}

// useHandlerNetrc gives go the logins for private proxies, if the handler has some.
func useHandlerNetrc() error {
	if !handlerHas(".netrc") {
		return nil
	}
	path, err := filepath.Abs(filepath.Join(handlerDir, ".netrc"))
	if err != nil {
		return err
	}
	return os.Setenv("NETRC", path)
}

func buildAsMainModule(handler *module, command []string) error {
	template, err := readModule(".")
	if err != nil {
		return err
	}
	if !handlerHas("vendor") { // which must match go.mod
		if err := addRequirements(handler, template); err != nil {
			return err
		}
		if !handlerHas("go.work") { // Go rejects the flag in a workspace
			command = append(slices.Clip(command), "-mod=mod") // completes go.mod and go.sum
		}
	}
	source, err := os.ReadFile("main.go")
	if err != nil {
		return err
	}
	source = bytes.Replace(source, fmt.Appendf(nil, "\t%q", templateImport), fmt.Appendf(nil, "\tfunction %q", handler.Module.Path), 1)
	// An old version in the handler's go.mod must not apply to main.go, or to the defaults of the standard library.
	version := "go" + strings.Join(strings.Split(template.Go, ".")[:2], ".")
	source = append(fmt.Appendf(nil, "//go:build %s\n\n//go:debug default=%[1]s\n\n", version), source...)
	dir, err := os.MkdirTemp("", "handler")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	file := filepath.Join(dir, "main.go")
	if err := os.WriteFile(file, source, 0o600); err != nil {
		return err
	}
	return compile(command, file)
}

// compile builds mainFile, together with signalFile unless the program uses signals itself. With cgo, that cannot be seen.
func compile(command []string, mainFile string) error {
	command = append(slices.Clip(command), mainFile)
	isPureGoOnLinux := cmp.Or(os.Getenv("GOOS"), runtime.GOOS) == "linux" && os.Getenv("CGO_ENABLED") == "0"
	if source, err := os.ReadFile(signalFile); err == nil && isPureGoOnLinux {
		file := filepath.Join(filepath.Dir(mainFile), signalFile)
		if err := os.WriteFile(file, source, 0o600); err != nil {
			return err
		}
		if _, err := runGo(handlerDir, append(slices.Clip(command), file)...); err != nil {
			return err
		}
		program, err := os.ReadFile(command[slices.Index(command, "-o")+1])
		if err != nil || !usesSignals(program) {
			return err
		}
	}
	_, err := runGo(handlerDir, command...)
	return err
}

// usesSignals relies on the linker, which keeps the name of every function that the program can call, and drops the others.
func usesSignals(program []byte) bool {
	return bytes.Contains(program, []byte("os/signal.Notify")) || bytes.Contains(program, []byte("os/signal.Ignore"))
}

// addRequirements adds the modules that main.go needs to the handler's go.mod, whose own lines stay.
func addRequirements(handler, template *module) error {
	var edits []string
	for _, r := range template.Require {
		if r.Path != templateImport && !slices.ContainsFunc(handler.Require, func(own version) bool { return own.Path == r.Path }) {
			edits = append(edits, "-require="+r.String())
		}
	}
	for _, r := range template.Replace {
		if r.Old.Path == templateImport || slices.ContainsFunc(handler.Replace, func(own replacement) bool { return own.Old.Path == r.Old.Path }) {
			continue
		}
		if r.New.Version == "" && !filepath.IsAbs(r.New.Path) {
			r.New.Path = "../" + r.New.Path
		}
		edits = append(edits, "-replace="+r.Old.String()+"="+r.New.String())
	}
	if len(edits) == 0 {
		return nil
	}
	if _, err := runGo(handlerDir, append([]string{"mod", "edit"}, edits...)...); err != nil {
		return err
	}
	// Either file may be missing. Go then asks its checksum database.
	own, _ := os.ReadFile(filepath.Join(handlerDir, "go.sum"))
	added, _ := os.ReadFile("go.sum")
	return os.WriteFile(filepath.Join(handlerDir, "go.sum"), slices.Concat(own, []byte("\n"), added), 0o600)
}

// module is a go.mod.
type module struct {
	Module  version
	Go      string
	Require []version
	Replace []replacement
}

type replacement struct{ Old, New version }

type version struct{ Path, Version string }

func (v version) String() string { return strings.TrimSuffix(v.Path+"@"+v.Version, "@") }

func readModule(dir string) (*module, error) {
	text, err := runGo(dir, "mod", "edit", "-json")
	if err != nil {
		return nil, err
	}
	m := new(module)
	return m, json.Unmarshal(text, m)
}

func handlerHas(name string) bool {
	_, err := os.Stat(filepath.Join(handlerDir, name))
	return err == nil
}

// runGo returns the output of the go command. The error contains its messages.
func runGo(dir string, args ...string) ([]byte, error) {
	var messages bytes.Buffer
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Stderr = dir, &messages
	if _, err := os.Stat(filepath.Join(dir, "go.work")); errors.Is(err, os.ErrNotExist) {
		cmd.Env = append(cmd.Environ(), "GOWORK=off") // one further up is not the handler's
	}
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go %s: %w\n%s", args[0], err, bytes.TrimSpace(messages.Bytes()))
	}
	return output, nil
}
