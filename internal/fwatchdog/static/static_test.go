package static

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestStaticFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	public := filepath.Join(dir, "public")
	for _, name := range []string{
		"secret", "public/page.html", "public/.env", "public/.git/config", "public/.well-known/security.txt",
		"public/.well-known/.hidden", "public/files/a", "public/files/.b", "public/site/index.html", "public/..data/key",
	} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte("content of "+name), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	for link, target := range map[string]string{
		"out": "../secret", "absolute": filepath.Join(dir, "secret"), "parent": "..", "inside": "page.html",
		"mounted": "..data/key", // like the files of a ConfigMap
	} {
		if err := os.Symlink(target, filepath.Join(public, link)); err != nil {
			t.Fatal(err)
		}
	}
	for _, listing := range []bool{false, true} {
		files := Handler(public, listing)
		get := func(path string) (int, string) {
			w := httptest.NewRecorder()
			files.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
			return w.Code, w.Body.String()
		}
		listed := http.StatusNotFound
		if listing {
			listed = http.StatusOK
		}
		for path, want := range map[string]int{
			"/page.html": 200, "/inside": 200, "/mounted": 200, "/site/": 200, "/files/a": 200, "/.well-known/security.txt": 200,
			"/.env": 404, "/.git/config": 404, "/%2eenv": 404, "/files/.b": 404, "/.well-known/.hidden": 404, "/..data/key": 404,
			"/out": 404, "/absolute": 404, "/parent/secret": 404, "/parent/": 404, "/files/../.env": 404, "/page.html/x": 404,
			"/": listed, "/files/": listed,
		} {
			code, body := get(path)
			if code != want {
				t.Errorf("listing %v: GET %s: %d, want %d", listing, path, code, want)
			}
			if strings.Contains(body, "secret") && path != "/.well-known/security.txt" || strings.Contains(body, ".env") || strings.Contains(body, ".b") {
				t.Errorf("listing %v: GET %s: %q", listing, path, body)
			}
		}
	}
	w := httptest.NewRecorder()
	Handler(filepath.Join(dir, "missing"), false).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/x", nil))
	if w.Code != http.StatusNotFound {
		t.Errorf("missing directory: %d", w.Code)
	}
}
