package fwatchdog_test

import (
	"crypto/sha256"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

var (
	// readmeFile is a block of code after the name of its file.
	readmeFile = regexp.MustCompile("(?s)`([\\w.]+)`:\n\n```\\w+\n(.*?)```")
	readmeCall = regexp.MustCompile("(?m)^curl .*")
)

// The example in the README of each template uses a dependency, and takes a file from those who know a secret.
//
//test:slow
func TestTemplateReadmes(t *testing.T) {
	for _, tpl := range templates {
		if tpl.name == "static" { // it runs no code
			continue
		}
		t.Run(tpl.name, func(t *testing.T) {
			t.Parallel()
			interpreter(t, "curl")
			text, err := os.ReadFile(programtest.File("templates/" + strings.Replace(tpl.name, "inproc", "http", 1) + "/README.md"))
			if err != nil {
				t.Fatal(err)
			}
			files := map[string]string{}
			for _, m := range readmeFile.FindAllStringSubmatch(string(text), -1) {
				files[m[1]] = m[2]
			}
			if len(files) == 0 {
				t.Fatal("the README has no example")
			}
			function := buildExample(t, tpl, files)
			dir, photo := t.TempDir(), strings.Repeat("\xff\xd8\x00\r\n--", 20000)
			writeFile(t, filepath.Join(dir, "api-key"), "open-sesame\n")
			writeFile(t, filepath.Join(dir, "photo.jpg"), photo)
			function.env = append(function.env, "WEIR_SECRETS_DIR="+dir)
			w, _ := function.start(t)
			for key, served := range map[string]bool{"open-sesame": true, "other": false} {
				call := strings.NewReplacer("open-sesame", key, "127.0.0.1:8080", w.Addr).Replace(readmeCall.FindString(string(text)))
				cmd := exec.Command("sh", "-c", call+" --silent --show-error --fail --noproxy '*'")
				cmd.Dir = dir
				out, err := cmd.CombinedOutput()
				if (err == nil) != served || strings.Contains(string(out), fmt.Sprintf("%x", sha256.Sum256([]byte(photo)))) != served {
					t.Errorf("%s: %v\n%s", call, err, out)
				}
			}
		})
	}
}

// buildExample builds a template with the files of a README. npm and Go install their dependencies. In place
// of pip and apk, which would change this machine, it uses the Flask and the jq that are there.
func buildExample(t *testing.T, tpl template, files map[string]string) *image {
	context := tpl.buildContext(t)
	handler := filepath.Join(context, "function")
	var env []string
	switch tpl.name {
	case "python3-http":
		if files["requirements.txt"] != "flask\n" {
			t.Fatalf("requirements.txt is %q, but this test has only Flask", files["requirements.txt"])
		}
		delete(files, "requirements.txt")
		env = append(env, "fprocess="+pythonWithFlask(t)+" index.py")
	case "node":
		if err := exec.Command(interpreter(t, "npm"), "cache", "add", "--prefer-offline", "--fetch-retries=0", "pretty-bytes@7.2.0").Run(); err != nil {
			t.Skip("npm cannot reach its registry")
		}
	case "golang-http", "golang-inproc":
		copyTree(t, programtest.File("go.sum"), filepath.Join(handler, "go.sum")) // it saves a download
	case "bash-streaming":
		interpreter(t, "jq")
	case "dockerfile":
		interpreter(t, "jq")
		handler = context
		original, err := os.ReadFile(filepath.Join(context, "Dockerfile"))
		if err != nil {
			t.Fatal(err)
		}
		lines := strings.TrimPrefix(files["Dockerfile"], "RUN apk add --no-cache jq\n")
		files["Dockerfile"] = strings.Replace(string(original), "ENV fprocess=cat\n", lines, 1)
	}
	for name, text := range files {
		writeFile(t, filepath.Join(handler, name), text)
	}
	function := tpl.buildFrom(t, context)
	function.env = append(function.env, env...)
	return function
}
