package build

import (
	"context"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// write writes files below dir: path, text, path, text …
func write(t *testing.T, dir string, files ...string) {
	t.Helper()
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(dir, files[i])
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(files[i+1]), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

const shellDockerfile = "FROM alpine\nWORKDIR /home/app\nENV fprocess=\"sh ./index.sh\"\nCMD [\"fwatchdog\"]\n"

// buildStack builds a project whose template is named sh. It returns the new stack and the output.
func buildStack(t *testing.T, functions string) (stack, output string) {
	t.Helper()
	sources := t.TempDir()
	write(t, sources, "stack.yaml", "functions:\n"+functions,
		"template/sh/template.yml", "language: sh\n", "template/sh/Dockerfile", shellDockerfile, "template/sh/index.sh", "",
		"hello/handler.sh", "")
	if err := os.Symlink(t.TempDir(), filepath.Join(sources, "escape")); err != nil {
		t.Fatal(err)
	}
	return buildProject(t, sources)
}

// buildProject builds the project in sources. It returns the new stack and the output.
func buildProject(t *testing.T, sources string) (stack, output string) {
	t.Helper()
	target := t.TempDir()
	var out strings.Builder
	p, err := New(Config{Stack: filepath.Join(sources, "stack.yaml"), Dir: target, Output: &out})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	if err := p.Build(context.Background()); err != nil {
		return "", err.Error()
	}
	file, err := p.Load()
	if err != nil {
		t.Fatal(err)
	}
	text, err := yaml.Marshal(file.Functions)
	if err != nil {
		t.Fatal(err)
	}
	return string(text), out.String()
}

func TestBuild(t *testing.T) {
	stack, output := buildStack(t, "  hello: {lang: sh, handler: ./hello, environment: {a: 1.0}}\n")
	if output != "" || !strings.Contains(stack, "fprocess: sh ./index.sh") || !strings.Contains(stack, `a: "1.0"`) {
		t.Errorf("%s\n%s", stack, output)
	}
}

func TestFprocessOverridesEnvironment(t *testing.T) {
	for keys, want := range map[string]string{
		"environment: {fprocess: cat}":                     "fprocess: cat",
		"environment: {fprocess: cat}, fprocess: env":      "fprocess: env",
		"environment: {function_process: a}, fprocess: sh": "\n  fprocess: sh", // the local provider removes the variable
	} {
		stack, output := buildStack(t, "  hello: {lang: sh, handler: ./hello, "+keys+"}\n")
		if output != "" || !strings.Contains(stack, want) {
			t.Errorf("%s: want %q in\n%s%s", keys, want, stack, output)
		}
	}
}

// Older versions of faas-cli write the name with a capital letter.
func TestLangDockerfile(t *testing.T) {
	sources := t.TempDir()
	write(t, sources, "stack.yaml", "functions:\n  hello: {lang: Dockerfile, handler: ./hello}\n", "hello/Dockerfile", shellDockerfile)
	if stack, output := buildProject(t, sources); !strings.Contains(stack, "fprocess: sh ./index.sh") {
		t.Errorf("%s\n%s", stack, output)
	}
}

// A virtual environment links to a Python outside of the project, and is no source of the function.
func TestVirtualEnvironmentIsSkipped(t *testing.T) {
	sources := t.TempDir()
	write(t, sources, "stack.yaml", "functions:\n  hello: {lang: dockerfile, handler: ./hello}\n",
		"hello/Dockerfile", shellDockerfile, "hello/env/pyvenv.cfg", "")
	if err := os.Symlink("/bin/sh", filepath.Join(sources, "hello", "env", "python")); err != nil {
		t.Fatal(err)
	}
	if stack, output := buildProject(t, sources); !strings.Contains(stack, "fprocess: sh ./index.sh") || strings.Contains(output, "left out") {
		t.Errorf("%s\n%s", stack, output)
	}
}

// $PORT in upstream_url is also the port of the template's server, in place of that of its Dockerfile.
func TestUpstreamWithPortVariable(t *testing.T) {
	for _, port := range []string{"$PORT", "${PORT}"} {
		sources := t.TempDir()
		write(t, sources, "stack.yaml", "functions:\n  hello: {lang: dockerfile, handler: ./hello, environment: {upstream_url: 'http://127.0.0.1:"+port+"'}}\n",
			"hello/Dockerfile", shellDockerfile+"ENV mode=http http_port=5000\n", "hello/index.sh", "serve $http_port")
		if stack, output := buildProject(t, sources); !strings.Contains(stack, "http_port: $PORT") {
			t.Errorf("%s\n%s", stack, output)
		}
	}
}

func TestServerOfATemplateListensOnLoopback(t *testing.T) {
	for _, server := range []string{
		"const port = process.env.http_port || 3000\napp.listen(port, () => {})",
		"serve(app, host='0.0.0.0', port=3000)",
		`Addr: fmt.Sprintf(":%d", 3000),`,
	} {
		sources := t.TempDir()
		write(t, sources, "stack.yaml", "functions:\n  hello: {lang: dockerfile, handler: ./hello}\n",
			"hello/Dockerfile", shellDockerfile+"ENV mode=http upstream_url=http://127.0.0.1:3000\n", "hello/index.sh", server)
		stack, output := buildProject(t, sources)
		dir := regexp.MustCompile(`directory: (.*)`).FindStringSubmatch(stack)
		if dir == nil {
			t.Fatalf("%s\n%s", stack, output)
		}
		if built, _ := os.ReadFile(filepath.Join(dir[1], "index.sh")); !strings.Contains(string(built), "127.0.0.1") {
			t.Errorf("%q has become %q", server, built)
		}
	}
}

// TestCopiedDirectory: a handler finds its files under the names that the Dockerfile gives them.
func TestCopiedDirectory(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "function/static/file", "text", "Dockerfile", `
FROM golang AS build
WORKDIR /src
COPY . .
FROM alpine
WORKDIR /home/app
COPY --from=build /src/function/static static
COPY --from=build /etc/ssl certificates
COPY function public
CMD ["./fwatchdog"]
`)
	i, err := readDockerfile(filepath.Join(dir, "Dockerfile"), nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := i.processEnv(dir); err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"static/file", "public/static/file"} {
		if text, err := os.ReadFile(filepath.Join(dir, path)); string(text) != "text" {
			t.Errorf("%s: %q %v", path, text, err)
		}
	}
}

// TestHandlerModule: a handler in Go may be a module of its own, with any name, although the module of
// the template does not mention it.
func TestHandlerModule(t *testing.T) {
	for _, module := range []string{"handler/function", "example.com/hello"} {
		sources := t.TempDir()
		write(t, sources, "stack.yaml", "functions:\n  hello: {lang: go, handler: ./hello}\n",
			"template/go/template.yml", "language: go\n",
			"template/go/Dockerfile", "FROM alpine\nENV fprocess=./handler\nCMD [\"fwatchdog\"]\n",
			"template/go/go.mod", "module handler\n\ngo 1.24\n",
			"template/go/main.go", "package main\n\nimport \"handler/function\"\n\nfunc main() { function.Handle() }\n",
			"hello/go.mod", "module "+module+"\n\ngo 1.24\n",
			"hello/handler.go", "package function\n\nfunc Handle() {}\n")
		if stack, output := buildProject(t, sources); output != "" || !strings.Contains(stack, "hello") {
			t.Errorf("module %s: %s\n%s", module, stack, output)
		}
	}
}

func TestErrors(t *testing.T) {
	for functions, want := range map[string]string{
		"  hello: {lang: ruby, handler: ./hello}\n":                      "run `faas-cli template store pull ruby`",
		"  hello: {lang: ../sh, handler: ./hello}\n":                     "expected the name of a template",
		"  hello: {lang: sh, handler: ../hello}\n":                       "path escapes",
		"  hello: {lang: sh, handler: /etc}\n":                           "path escapes",
		"  hello: {lang: sh, handler: ./escape}\n":                       "path escapes",
		"  hello: {lang: sh, handler: ./none}\n":                         "no such file",
		"  ../hello: {lang: sh, handler: ./hello}\n":                     "expected a name of lower case letters",
		"  hello: {lang: sh, handler: ./hello, fprocess: nonexistent}\n": "nonexistent is not installed",
	} {
		stack, output := buildStack(t, functions)
		if !strings.Contains(output, want) || strings.Contains(stack, "hello") {
			t.Errorf("%s%q, want %q\n%s", functions, output, want, stack)
		}
	}
}

func TestDockerfile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "Dockerfile")
	write(t, filepath.Dir(file), "Dockerfile", `
ARG BASE=base
FROM alpine AS base
WORKDIR /home/app/
ENV one=1 two="a b"
FROM other AS unused
ENV three=3
FROM ${BASE} AS ship
ARG LEVEL=low
ENV level $LEVEL
ENV files=/home/app/public \
    PATH=$PATH:/home/app/bin
CMD ["fwatchdog"]
`)
	i, err := readDockerfile(file, map[string]string{"LEVEL": "high"})
	if err != nil {
		t.Fatal(err)
	}
	env, err := i.processEnv("/build")
	want := map[string]string{"one": "1", "two": "a b", "level": "high", "files": "/build/public"}
	if err != nil || !maps.Equal(env, want) {
		t.Errorf("%v %v, want %v", env, err, want)
	}
}

// Handlers do not get the user's PYTHONPATH, so a package in it must not count as installed.
//
//test:slow
func TestPythonPathIsIgnored(t *testing.T) {
	if err := exec.Command("python3", "-c", "import ensurepip").Run(); err != nil {
		t.Skipf("python3 cannot install pip: %v", err)
	}
	sources, packages := t.TempDir(), t.TempDir()
	write(t, packages, "sample-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: sample\nVersion: 1\n")
	t.Setenv("PYTHONPATH", packages)
	write(t, sources, "stack.yaml", "functions:\n  hello: {lang: py, handler: ./hello}\n",
		"template/py/template.yml", "language: py\n", "template/py/index.py", "",
		"template/py/Dockerfile", strings.Replace(shellDockerfile, "sh ./index.sh", "python index.py", 1),
		"hello/requirements.txt", "--no-index\nsample\n")
	if _, output := buildProject(t, sources); !strings.Contains(output, "No matching distribution found for sample") {
		t.Errorf("pip did not look for the package:\n%s", output)
	}
}
