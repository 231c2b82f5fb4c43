package build

import (
	"archive/tar"
	"archive/zip"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/weir-run/weir/test/support/programtest"
)

// installProject has the one function hello. Its builds share their cache, as those of weir up do.
type installProject struct {
	t              *testing.T
	sources, cache string
}

func newInstallProject(t *testing.T, settings string, files ...string) *installProject {
	p := &installProject{t: t, sources: t.TempDir(), cache: t.TempDir()}
	write(t, p.sources, "stack.yaml", "functions: {hello: {handler: ./hello, "+settings+"}}\n")
	p.edit(files...)
	return p
}

func (p *installProject) edit(files ...string) {
	write(p.t, filepath.Join(p.sources, "hello"), files...)
}

// want builds the function, and checks the output of a command in its folder, and whether packages were installed.
func (p *installProject) want(command, output string, installs bool) {
	t := p.t
	t.Helper()
	var log strings.Builder
	project, err := New(Config{Stack: filepath.Join(p.sources, "stack.yaml"), Dir: p.cache, Output: &log})
	if err != nil {
		t.Fatal(err)
	}
	defer project.Close()
	if err := project.Build(t.Context()); err != nil {
		t.Fatal(err)
	}
	file, _ := project.Load()
	if len(file.Functions) != 1 {
		t.Fatal(log.String())
	}
	built := file.Functions[0]
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = filepath.Join(built.Directory, "function")
	if path := built.Environment["PATH"]; path != "" {
		cmd.Env = append(cmd.Environ(), "PATH="+path)
	}
	if got, err := cmd.CombinedOutput(); strings.TrimSpace(string(got)) != output {
		t.Errorf("%s: %v\n%s\nwant %s", command, err, got, output)
	}
	if strings.Contains(log.String(), "installing") != installs {
		t.Errorf("want an installation: %t\n%s", installs, log.String())
	}
}

func needNPM(t *testing.T) {
	if _, err := exec.LookPath("npm"); err != nil {
		t.Skip("npm is not installed")
	}
	t.Setenv("npm_config_cache", t.TempDir())
	t.Setenv("npm_config_update_notifier", "false")
}

// npmTarball returns the package rates, which exports 19.
func npmTarball() string {
	var packed bytes.Buffer
	compressed := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressed)
	archive.AddFS(fstest.MapFS{
		"package/package.json": {Data: []byte(`{"name": "rates", "version": "1.0.0"}`), Mode: 0o644},
		"package/index.js":     {Data: []byte(`module.exports = 19`), Mode: 0o644},
	})
	archive.Close()
	compressed.Close()
	return packed.String()
}

const printRates = `node -p 'require("rates")'`

//test:slow
func TestNodeInstallGetsTheHandlersFiles(t *testing.T) {
	needNPM(t)
	for name, c := range map[string]struct{ manifest, command string }{
		"folder":               {`{"dependencies": {"rates": "file:rates"}}`, printRates},
		"tarball":              {`{"optionalDependencies": {"rates": "rates.tgz"}}`, printRates},
		"workspace":            {`{"workspaces": ["rates"]}`, printRates},
		"only for development": {`{"scripts": {"prepare": "missing-tool"}, "devDependencies": {}}`, "echo 19"},
		"script":               {`{"scripts": {"postinstall": "cp rates/index.js made.js"}}`, `node -p 'require("./made")'`},
	} {
		t.Run(name, func(t *testing.T) {
			p := newInstallProject(t, "lang: node", "handler.ts", "", "package.json", c.manifest, "rates.tgz", npmTarball(),
				"rates/package.json", `{"name": "rates", "version": "1.0.0"}`, "rates/index.js", "module.exports = 19")
			p.want(c.command, "19", true)
			if name == "folder" {
				p.edit("rates/index.js", "module.exports = 7")
				p.want(c.command, "7", true)
			}
		})
	}
}

//test:slow
func TestNodeInstallsFromAPrivateRegistryOnce(t *testing.T) {
	needNPM(t)
	registry := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer made-up":
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/rates.tgz":
			io.WriteString(w, npmTarball())
		default:
			fmt.Fprintf(w, `{"name": "@shop/rates", "versions": {"1.0.0": {"name": "@shop/rates", "version": "1.0.0", "dist": {"tarball": "http://%s/rates.tgz"}}}}`, r.Host)
		}
	}))
	defer registry.Close()
	npmrc := fmt.Sprintf("@shop:registry=http://%s/\n//%[1]s/:_authToken=${NPM_TOKEN}\n", registry.Listener.Addr())
	p := newInstallProject(t, "lang: node, build_args: {NPM_TOKEN: made-up}", "handler.js", "", ".npmrc", npmrc, "package.json", `{"dependencies": {"@shop/rates": "1.0.0"}}`)
	const command = `node -p 'require("@shop/rates")'`
	p.want(command, "19", true)
	p.edit("handler.js", "// edited")
	p.want(command, "19", false)
}

// weir up and the image must agree on which handlers are installed with their sources.
func TestImageAndUpAgreeOnLocalPackages(t *testing.T) {
	needNPM(t)
	for text, want := range map[string]bool{
		`{}`: false,
		`{"main": "./handler.js", "scripts": {"test": "./test.sh"}}`:                                       false,
		`{"dependencies": {"@a/b": "^1.0.0", "@a/c": "npm:@a/d@1", "e": "a/e", "f": "https://x/a/f.tgz"}}`: false,
		`{"dependencies": {"a": "file:a"}}`:                                                                true,
		`{"dependencies": {"a": "lib/tax/a"}}`:                                                             true,
		`{"devDependencies": {"a": "./a"}}`:                                                                true,
		`{"overrides": {"a": {"b": "b.tar.gz"}}}`:                                                          true,
		`{"scripts": {"prepare": "make"}}`:                                                                 true,
		`{"workspaces": ["a"]}`:                                                                            true,
	} {
		var manifest npmManifest
		if err := json.Unmarshal([]byte(text), &manifest); err != nil || manifest.needsSources() != want {
			t.Errorf("%s: weir up: %v, want sources: %t", text, err, want)
		}
		dir := t.TempDir()
		write(t, dir, "app/function/package.json", text, "app/function/handler.js", "")
		cmd := exec.Command("node", programtest.File("templates/node/split.js"))
		cmd.Dir = filepath.Join(dir, "app")
		if out, err := cmd.CombinedOutput(); err != nil || fileExists(filepath.Join(dir, "install/handler.js")) != want {
			t.Errorf("%s: the image: %v %s, want sources: %t", text, err, out, want)
		}
	}
}

func TestLocalPythonPackagesAreRecognized(t *testing.T) {
	for line, want := range map[string]bool{
		"flask>=3 # see ./notes or file:x":        false,
		"a[b]==1.0 ; python_version < '4'":        false,
		"a @ https://x/a.whl":                     false,
		"https://x/a.tar.gz":                      false,
		"-e git+https://x/a.git#egg=a":            false,
		"--find-links https://x/wheels":           false,
		"--extra-index-url https://u:p@x/simple/": false,
		"-r requirements/base.txt":                false,
		".":                                       true,
		"./rates":                                 true,
		"lib/rates":                               true,
		"rates-1-py3-none-any.whl":                true,
		"-e rates":                                true,
		"--find-links=wheels":                     true,
		"rates @ file:///srv/rates":               true,
	} {
		path := filepath.Join(t.TempDir(), "requirements.txt")
		write(t, filepath.Dir(path), "requirements.txt", "-r more.txt\nrequests\n", "more.txt", "-c requirements.txt\n"+line+"\r\n")
		if text, err := readRequirements(path, nil); err != nil || pipLocalPackage.Match(text) != want {
			t.Errorf("%s: %v, want local: %t", line, err, want)
		}
	}
}

func needPip(t *testing.T) {
	if err := exec.Command("python3", "-c", "import ensurepip").Run(); err != nil {
		t.Skipf("python3 cannot install pip: %v", err)
	}
	// The variables of this machine would override pip.conf.
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "PIP_") {
			t.Setenv(name, "")
		}
	}
}

// wheel returns the package rates, whose variable full has a value.
func wheel(version, value string) string {
	var packed bytes.Buffer
	archive, info := zip.NewWriter(&packed), "rates-"+version+".dist-info/"
	archive.AddFS(fstest.MapFS{
		"rates.py":        {Data: []byte("full = " + value)},
		info + "METADATA": {Data: []byte("Metadata-Version: 2.1\nName: rates\nVersion: " + version + "\n")},
		info + "WHEEL":    {Data: []byte("Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")},
		info + "RECORD":   {},
	})
	archive.Close()
	return packed.String()
}

const printFullRate = `python -c 'import rates; print(rates.full)'`

//test:slow
func TestEditedPythonPackageIsInstalledAgain(t *testing.T) {
	needPip(t)
	const file = "rates-1-py3-none-any.whl"
	p := newInstallProject(t, "lang: python3-http", "handler.py", "", "requirements.txt", "--no-index\n./"+file, file, wheel("1", "19"))
	p.want(printFullRate, "19", true)
	p.edit(file, wheel("1", "7"))
	p.want(printFullRate, "7", true)
}

//test:slow
func TestPythonInstallsFromAPrivateIndex(t *testing.T) {
	needPip(t)
	index := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, password, _ := r.BasicAuth()
		switch version, isWheel := strings.CutPrefix(r.URL.Path, "/rates-"); {
		case password != "made-up":
			w.WriteHeader(http.StatusForbidden)
		case isWheel:
			io.WriteString(w, wheel(version[:1], version[:1]))
		default:
			io.WriteString(w, `<!DOCTYPE html><a href="/rates-1-py3-none-any.whl">1</a><a href="/rates-2-py3-none-any.whl">2</a>`)
		}
	}))
	defer index.Close()
	p := newInstallProject(t, "lang: python3-http", "handler.py", "", "requirements.txt", "-r base.txt", "base.txt", "rates==1",
		"pip.conf", "[global]\nno-cache-dir = true\nindex-url = "+index.URL, ".netrc", "machine 127.0.0.1 login shop password made-up")
	p.want(printFullRate, "1", true)
	p.edit("handler.py", "# edited")
	p.want(printFullRate, "1", false)
	p.edit("base.txt", "rates==2")
	p.want(printFullRate, "2", true)
}
