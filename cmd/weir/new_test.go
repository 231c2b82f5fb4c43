package main_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/local/build"
)

func TestNewOffersEachTemplate(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, lang := range build.BuiltInNames() {
		if code, _, log := runIn(t, dir, "new", lang, "--lang", lang, "--prefix", "r.test/me/"); code != 0 {
			t.Fatalf("%s: %s", lang, log)
		}
		if files, err := os.ReadDir(filepath.Join(dir, lang)); len(files) == 0 {
			t.Errorf("%s has no files: %v", lang, err)
		}
	}
	code, objects, log := generate(t, dir)
	if code != 0 || log != "" || !strings.Contains(objects, "image: r.test/me/node:latest\n") {
		t.Fatalf("weir generate: %s%s", log, objects)
	}
	if n := strings.Count(objects, `weir/zero: "true"`); n != len(build.BuiltInNames()) {
		t.Errorf("%d functions scale to zero", n)
	}
}

func TestNewChangesNothingAfterAMistake(t *testing.T) {
	t.Parallel()
	const stack = "functions:\n  taken: {fprocess: cat}\n"
	p := newProgram(t)
	p.Write("project/stack.yaml", stack)
	p.Write("project/folder/handler.js", "mine")
	p.Write("project/template/hollow/template.yml", "language: hollow")
	dir := filepath.Join(p.Dir, "project")
	for args, want := range map[string]string{
		"taken --lang node":               "the function taken exists already",
		"folder --lang node":              "folder exists already",
		"../up --lang node":               "expected at most 63 lower case letters",
		"a --lang ruby":                   "expected bash-streaming, dockerfile, ",
		"a --lang hollow":                 "no such file",
		"a":                               "expected weir new NAME --lang TEMPLATE",
		"a --lang node -p https://r.test": "expected a registry and an account",
	} {
		if code, _, log := runIn(t, dir, strings.Fields("new "+args)...); code == 0 || !strings.Contains(log, want) {
			t.Errorf("weir new %s: exit code %d, %q; want %q", args, code, log, want)
		}
	}
	files, _ := os.ReadDir(dir)
	text, _ := os.ReadFile(filepath.Join(dir, "stack.yaml"))
	handler, _ := os.ReadFile(filepath.Join(dir, "folder/handler.js"))
	if len(files) != 3 || string(text) != stack || string(handler) != "mine" {
		t.Errorf("the project has changed: %v %q %q", files, text, handler)
	}
}
