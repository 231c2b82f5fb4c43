package containers_test

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/fstest"
)

// npmTarball returns a package that exports its name.
func npmTarball(name string) string {
	var packed bytes.Buffer
	compressed := gzip.NewWriter(&packed)
	archive := tar.NewWriter(compressed)
	archive.AddFS(fstest.MapFS{
		"package/package.json": {Data: fmt.Appendf(nil, `{"name": %q, "version": "1.0.0"}`, name), Mode: 0o644},
		"package/index.js":     {Data: fmt.Appendf(nil, `module.exports = %q`, name), Mode: 0o644},
	})
	archive.Close()
	compressed.Close()
	return packed.String()
}

// startNPMRegistry serves the package private to those who know indexToken. It returns an .npmrc with token, and counts the downloads.
func startNPMRegistry(t *testing.T, token string) (npmrc string, downloads *atomic.Int64) {
	downloads = new(atomic.Int64)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.Header.Get("Authorization") != "Bearer "+indexToken:
			w.WriteHeader(http.StatusUnauthorized)
		case r.URL.Path == "/private.tgz":
			downloads.Add(1)
			io.WriteString(w, npmTarball("private"))
		default:
			fmt.Fprintf(w, `{"name": "private", "versions": {"1.0.0": {"name": "private", "version": "1.0.0", "dist": {"tarball": "http://%s/private.tgz"}}}}`, r.Host)
		}
	}))
	t.Cleanup(server.Close)
	return fmt.Sprintf("registry=http://%s/\n//%[1]s/:_authToken=%s\n", server.Listener.Addr(), token), downloads
}

func useNodeBase(t *testing.T) {
	useEmptyStore(t)
	run(t, "make", "image")
	podman(t, "import", "--change", "ENV PATH=/usr/bin", os.Getenv("CONTAINERS_NODE_BASE"), "localhost/node")
}

const nodeWithPackages = `
const fs = require("node:fs"), os = require("node:os");
module.exports = () => {
  fs.mkdirSync(os.homedir() + "/.cache");
  const hour = new Date(0).toLocaleString("en-GB", { timeZone: "Asia/Tokyo", hour: "numeric" });
  return [require("private"), require("folder"), require("tarball"), require("./generated"), os.userInfo().homedir, hour].join(" ");
};
`

func TestNodeImageHasItsPackagesButNoToken(t *testing.T) {
	useNodeBase(t)
	npmrc, _ := startNPMRegistry(t, indexToken)
	buildOn(t, "localhost/node", contextWith(t, "node", map[string]string{
		"package.json": `{"dependencies": {"private": "1.0.0", "folder": "file:lib/folder", "tarball": "file:tarball.tgz"},
			"scripts": {"postinstall": "cp lib/source.js generated.js"}}`,
		"handler.js":              nodeWithPackages,
		"tarball.tgz":             npmTarball("tarball"),
		"lib/source.js":           `module.exports = "generated"`,
		"lib/folder/package.json": `{"name": "folder", "version": "1.0.0"}`,
		"lib/folder/index.js":     `module.exports = "folder"`,
		"lib/folder/.npmrc":       npmrc,
		".npmrc":                  npmrc,
		".secrets/api-key":        indexToken,
	}))
	wantNoToken(t)
	wantFunction(t, "private folder tarball generated /tmp 09")
}

func TestNodeImageKeepsItsPackagesAfterAnEdit(t *testing.T) {
	useNodeBase(t)
	npmrc, downloads := startNPMRegistry(t, "${NPM_TOKEN}")
	t.Setenv("IMAGE_FLAGS", os.Getenv("IMAGE_FLAGS")+" --build-arg NPM_TOKEN="+indexToken)
	const handler = `module.exports = () => require("private") + " first"`
	context := contextWith(t, "node", map[string]string{
		"package.json": `{"dependencies": {"private": "1.0.0"}}`,
		"handler.js":   handler,
		".npmrc":       npmrc,
		"lib/.npmrc":   indexToken,
	})
	buildOn(t, "localhost/node", context)
	writeFile(t, filepath.Join(context, "function/handler.js"), strings.Replace(handler, "first", "edited", 1))
	buildOn(t, "localhost/node", context)
	if n := downloads.Load(); n != 1 {
		t.Errorf("the package was downloaded %d times", n)
	}
	wantNoToken(t)
	wantFunction(t, "private edited")
}
