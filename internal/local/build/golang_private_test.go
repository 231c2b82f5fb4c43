package build

import (
	"archive/zip"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// servePrivateModule is a Go proxy that gives example.com/rates to those who know its password.
func servePrivateModule(w http.ResponseWriter, r *http.Request) {
	if _, password, _ := r.BasicAuth(); password != "made-up" {
		http.Error(w, "wrong password", http.StatusUnauthorized)
		return
	}
	switch path.Base(r.URL.Path) {
	case "v1.0.0.info":
		io.WriteString(w, `{"Version": "v1.0.0"}`)
	case "v1.0.0.mod":
		io.WriteString(w, "module example.com/rates\n")
	case "v1.0.0.zip":
		archive := zip.NewWriter(w)
		defer archive.Close()
		file, _ := archive.Create("example.com/rates@v1.0.0/rates.go")
		io.WriteString(file, "package rates\n\nconst Full = \"ok\"\n")
	default:
		http.NotFound(w, r)
	}
}

//test:slow
func TestGoHandlerLogsInWithItsNetrc(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("go reads SSL_CERT_FILE only on Linux")
	}
	proxy := httptest.NewTLSServer(http.HandlerFunc(servePrivateModule)) // go sends no password without TLS
	defer proxy.Close()
	sources := t.TempDir()
	write(t, sources, "stack.yaml", "functions:\n  tax: {lang: golang-http, handler: ./tax}\n",
		"proxy.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: proxy.Certificate().Raw})),
		"tax/go.mod", "module example.com/tax\n\ngo 1.27\n\nrequire example.com/rates v1.0.0\n",
		"tax/handler.go", goHandler(`"example.com/rates"`, "rates.Full"),
		"tax/.netrc", "machine "+proxy.Listener.Addr().String()+" login shop password made-up\n")
	t.Setenv("SSL_CERT_FILE", filepath.Join(sources, "proxy.pem"))
	t.Setenv("GOPROXY", proxy.URL)
	t.Setenv("GOSUMDB", "off")
	t.Setenv("GOMODCACHE", t.TempDir())
	t.Setenv("GOFLAGS", "-modcacherw -trimpath")
	if stack, output := buildProject(t, sources); !strings.Contains(stack, "fprocess: ./handler") {
		t.Errorf("not built:\n%s", output)
	}
}
