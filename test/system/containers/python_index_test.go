package containers_test

import (
	"archive/zip"
	"bytes"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"sync/atomic"
	"testing"
)

const (
	// indexToken is the password, with any user.
	indexToken = "token-of-the-registry"
	// indexNetrc is a .netrc with the indexToken.
	indexNetrc = "machine 127.0.0.1 login user password " + indexToken + "\n"
)

// pythonIndex is a private index of Python packages, on loopback.
type pythonIndex struct {
	Address  string
	Requests atomic.Int64
}

// startIndex serves the index under /simple, which has every name as a wheel.
func startIndex(t testing.TB) *pythonIndex {
	registry := new(pythonIndex)
	mux := http.NewServeMux()
	mux.HandleFunc("/simple/{name}/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		fmt.Fprintf(w, `<a href="/wheels/%[1]s/%[2]s">%[2]s</a>`, r.PathValue("name"), wheelName(r.PathValue("name")))
	})
	mux.HandleFunc("/wheels/{name}/", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, wheel(r.PathValue("name")))
	})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		registry.Requests.Add(1)
		if _, password, _ := r.BasicAuth(); password != indexToken && r.FormValue("token") != indexToken {
			http.Error(w, "wrong token", http.StatusForbidden)
			return
		}
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(server.Close)
	registry.Address = server.Listener.Addr().String()
	return registry
}

// wheelName is the name that pip expects for the file of a wheel.
func wheelName(name string) string { return name + "-1.0-py3-none-any.whl" }

// wheel returns a Python package with one module, whose NAME is the package's name. Its program of the same name prints that.
func wheel(name string) string {
	info := name + "-1.0.dist-info"
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	for file, text := range map[string]string{
		name + ".py":                        fmt.Sprintf("NAME = %q\ndef main(): print(NAME, end='')\n", name),
		path.Join(info, "METADATA"):         "Metadata-Version: 2.1\nName: " + name + "\nVersion: 1.0\n",
		path.Join(info, "WHEEL"):            "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
		path.Join(info, "entry_points.txt"): fmt.Sprintf("[console_scripts]\n%[1]s = %[1]s:main\n", name),
		path.Join(info, "RECORD"):           "",
	} {
		f, _ := w.Create(file) // a Buffer cannot fail
		fmt.Fprint(f, text)
	}
	_ = w.Close()
	return archive.String()
}
