package containers_test

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// contextWith returns a copy of a template with more files in function/, which only their owner may read.
func contextWith(t *testing.T, template string, files map[string]string) string {
	t.Helper()
	context := t.TempDir()
	if err := os.CopyFS(context, os.DirFS(programtest.File("templates/"+template))); err != nil {
		t.Fatal(err)
	}
	for file, text := range files {
		path := filepath.Join(context, "function", file)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	return context
}

// buildOn builds the image localhost/function.
func buildOn(t *testing.T, base, context string) {
	t.Helper()
	output(t, exec.Command("sh", "-c", `podman build `+os.Getenv("IMAGE_FLAGS")+` "$@"`, "sh", "--tag=localhost/function", "--network=host",
		"--build-arg=GO_IMAGE=localhost/go", "--build-arg=BASE_IMAGE="+base, context))
}

// wantNoToken searches all layers of localhost/function, and its history.
func wantNoToken(t *testing.T) {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "image")
	podman(t, "save", "--format=docker-dir", "--output="+dir, "localhost/function")
	files, _ := filepath.Glob(filepath.Join(dir, "*"))
	hasHandler := false
	for _, file := range files {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		hasHandler = hasHandler || bytes.Contains(data, []byte("home/app/"))
		if bytes.Contains(data, []byte(indexToken)) {
			t.Errorf("%s of the image has the token", filepath.Base(file))
		}
	}
	if !hasHandler {
		t.Error("the search did not even find the function's directory")
	}
}

func wantFunction(t *testing.T, body string) {
	t.Helper()
	startContainer(t, "--tmpfs=/tmp", "--publish=127.0.0.1:8080:8080", "localhost/function")
	waitStatus(t, function+"/_/ready", 200)
	wantBody(t, get(function), body)
}

const pythonWithPackages = `
import datetime, getpass, pathlib, subprocess, zoneinfo
import byaddress, fromfolder, fromindex, fromwheel

def handle(event, context):
    pathlib.Path.home().joinpath(".cache").mkdir()
    getpass.getuser()
    zone = datetime.datetime(2020, 1, 1, tzinfo=zoneinfo.ZoneInfo("Europe/Berlin")).tzname()
    return subprocess.check_output(["/usr/local/bin/fromindex"], text=True) + " " + zone
`

// folderBackend builds a local package without setuptools, which would have to be downloaded.
const folderBackend = `
import shutil
def build_wheel(directory, *_, **__):
    shutil.copy("built.zip", directory + "/fromfolder-1.0-py3-none-any.whl")
    return "fromfolder-1.0-py3-none-any.whl"
`

func TestPythonImageHasPrivatePackagesButNoToken(t *testing.T) {
	useEmptyStore(t)
	run(t, "make", "image")
	const base = "localhost/python"
	podman(t, "import", "--change", "ENV PATH=/usr/bin", "--change", "ENV PIP_BREAK_SYSTEM_PACKAGES=1", os.Getenv("CONTAINERS_BASE"), base)
	registry := startIndex(t)
	address := registry.Address
	withLogin := "http://user:" + indexToken + "@" + address + "/simple\n"
	requirements := "fromindex\n./libs/folder\n./libs/" + wheelName("fromwheel") + "\n" +
		"http://" + address + "/wheels/byaddress/" + wheelName("byaddress") + "?token=" + indexToken + "\n"
	for name, files := range map[string]map[string]string{
		"pip.conf":         {"pip.conf": "[global]\nindex-url = " + withLogin},
		".netrc":           {"pip.conf": "[global]\nindex-url = http://" + address + "/simple\n", ".netrc": indexNetrc},
		"requirements.txt": {"requirements.txt": "--index-url " + withLogin},
		"included file":    {"requirements.txt": "-r requirements/index.txt\n", "requirements/index.txt": "--index-url " + withLogin},
	} {
		t.Run(name, func(t *testing.T) {
			files["requirements.txt"] += requirements
			files["handler.py"] = pythonWithPackages
			files[".secrets/key"] = indexToken
			files["libs/"+wheelName("fromwheel")] = wheel("fromwheel")
			files["libs/folder/pyproject.toml"] = "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
			files["libs/folder/backend.py"] = folderBackend
			files["libs/folder/built.zip"] = wheel("fromfolder")
			buildOn(t, base, contextWith(t, "python3-http", files))
			wantNoToken(t)
			wantFunction(t, "fromindex CET")
		})
	}

	t.Run("a package of the base image is replaced", func(t *testing.T) {
		prepared := t.TempDir()
		writeFile(t, filepath.Join(prepared, "Dockerfile"), "FROM "+base+"\n"+
			`RUN dir=$(python3 -c 'import site; print(site.getsitepackages()[0])') && mkdir -p $dir/fromindex-0.1.dist-info && cd $dir`+
			` && touch left.py && printf 'Metadata-Version: 2.1\nName: fromindex\nVersion: 0.1\n' >fromindex-0.1.dist-info/METADATA`+
			` && printf '%s,,\n' left.py fromindex-0.1.dist-info/METADATA fromindex-0.1.dist-info/RECORD >fromindex-0.1.dist-info/RECORD`)
		podman(t, "build", "--tag=localhost/prepared", prepared)
		buildOn(t, "localhost/prepared", contextWith(t, "python3-http", map[string]string{
			"requirements.txt": "--index-url " + withLogin + "fromindex==1.0\n",
			"handler.py":       "import importlib.util, fromindex\ndef handle(event, context): return str(importlib.util.find_spec('left'))",
		}))
		wantFunction(t, "None")
	})

	t.Run("an edit installs nothing", func(t *testing.T) {
		context := contextWith(t, "python3-http", map[string]string{"requirements.txt": "--index-url " + withLogin + "fromindex\n"})
		buildOn(t, base, context)
		before := registry.Requests.Load()
		writeFile(t, filepath.Join(context, "function", "handler.py"), "import fromindex\ndef handle(event, context): return 'edited'")
		buildOn(t, base, context)
		if registry.Requests.Load() != before {
			t.Error("pip has asked the index again")
		}
		wantFunction(t, "edited")
	})
}
