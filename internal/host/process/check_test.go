package process

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestCheck(t *testing.T) {
	dir := t.TempDir()
	reaper := NewReaper(false)
	defer reaper.Close()
	type test struct{ content, want string }
	tests := map[string]test{
		"script":        {"#!/bin/sh\ntouch $0.ran\n", ""},
		"options":       {"#! /bin/sh -e\n", ""},
		"env":           {"#!/usr/bin/env sh\n", ""},
		"env-split":     {"#!/usr/bin/env -S sh -e\n", ""},
		"env-variable":  {"#!/usr/bin/env -S A=b sh\n", ""},
		"missing":       {"#!/no/such\n", `interpreter "/no/such" is missing`},
		"env-missing":   {"#!/usr/bin/env no-such\n", `interpreter "no-such" is missing`},
		"split-missing": {"#!/usr/bin/env -S no-such -x\n", `interpreter "no-such" is missing`},
		"directory":     {"#!/\n", "is a directory"},
		"crlf":          {"#!/bin/sh\r\n", "CRLF"},
		"crlf-env":      {"#!/usr/bin/env sh\r\n", "CRLF"},
		"crlf-options":  {"#!/bin/sh -e\r\n", "CRLF"},
		"empty-line":    {"#!\n", "no interpreter"},
		"loop":          {"#!" + dir + "/loop\n", "too many levels"},
	}
	if shell, _ := os.ReadFile("/bin/sh"); runtime.GOOS == "linux" {
		tests["binary"] = test{string(shell), ""}
		tests["text"] = test{"echo\n", "exec format error"}
		tests["empty"] = test{"", "exec format error"}
		tests["env-option"] = test{"#!/usr/bin/env sh -e\n", `"sh -e" is missing`}
		tests["architecture"] = test{string(shell[:18]) + "\x4b\x00" + string(shell[20:]), "exec format error"} // VAX
		if loader, _ := elfLoader(bytes.NewReader(shell)); loader != "" {
			tests["loader"] = test{strings.Replace(string(shell), loader, "/X"+loader[2:], 1), `dynamic loader "/X`}
		}
	}
	check := func(name string) error {
		c := ExecChecker{Reaper: reaper, Spec: Spec{Path: name, Env: []string{"PATH=/usr/bin:/bin:" + dir}}}
		return c.Check()
	}
	for name, c := range tests {
		file := filepath.Join(dir, name)
		if err := os.WriteFile(file, []byte(c.content), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := check(file); (err == nil) != (c.want == "") || err != nil && (!errors.Is(err, ErrNotExecutable) || !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
	if err := check("no-such"); !errors.Is(err, ErrNotFound) {
		t.Error(err)
	}
	if runtime.GOOS == "linux" { // as for a program that an emulator runs
		f, err := os.Open(filepath.Join(dir, "script"))
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		if err := (&ExecChecker{Reaper: reaper}).tryExec(f); err != nil {
			t.Error(err)
		}
	}
	if _, err := os.Stat(filepath.Join(dir, "script.ran")); err == nil {
		t.Error("the program has run")
	}
	if err := os.Chmod(filepath.Join(dir, "options"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := check("options"); !errors.Is(err, ErrNotExecutable) {
		t.Error(err)
	}
}

func FuzzELFLoader(f *testing.F) {
	shell, _ := os.ReadFile("/bin/sh")
	f.Add(shell[:min(len(shell), 1024)])
	f.Fuzz(func(t *testing.T, file []byte) {
		if loader, native := elfLoader(bytes.NewReader(file)); !bytes.Contains(file, []byte(loader)) || loader != "" && !native {
			t.Errorf("loader %q, native %t", loader, native)
		}
	})
}
