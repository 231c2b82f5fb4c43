package build

import (
	"archive/zip"
	"bytes"
	"flag"
	"io/fs"
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

var update = flag.Bool("update", false, "write templates.zip")

type file struct {
	text string
	mode fs.FileMode // as Git stores it
}

// leftOver are the names of what tools leave in a checkout.
var leftOver = []string{"__pycache__", "node_modules", ".DS_Store"}

func readFiles(t *testing.T, fsys fs.FS) map[string]file {
	t.Helper()
	files := map[string]file{}
	err := fs.WalkDir(fsys, ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if skip := slices.Contains(leftOver, e.Name()); skip && e.IsDir() {
			return fs.SkipDir
		} else if skip || e.IsDir() {
			return nil
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		mode := fs.FileMode(0o644)
		if info.Mode()&0o100 != 0 {
			mode = 0o755
		}
		text, err := fs.ReadFile(fsys, path)
		files[path] = file{string(text), mode}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// writeArchive stores no times and does not compress, so the same files always give the same bytes.
func writeArchive(files map[string]file) error {
	var out bytes.Buffer
	w := zip.NewWriter(&out)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		header := &zip.FileHeader{Name: path, Method: zip.Store}
		header.SetMode(files[path].mode)
		f, err := w.CreateHeader(header)
		if err != nil {
			return err
		}
		if _, err := f.Write([]byte(files[path].text)); err != nil {
			return err
		}
	}
	if err := w.Close(); err != nil {
		return err
	}
	return os.WriteFile("templates.zip", out.Bytes(), 0o644)
}

func TestSameAsTemplatesDirectory(t *testing.T) {
	want := readFiles(t, os.DirFS(programtest.File("templates")))
	if *update {
		if err := writeArchive(want); err != nil {
			t.Fatal(err)
		}
		return
	}
	got := readFiles(t, BuiltInTemplates())
	all := maps.Clone(got)
	maps.Copy(all, want)
	for path := range all {
		if got[path] != want[path] {
			t.Errorf("templates/%s differs from the built-in copy: run go test ./internal/local/build -run SameAs -update", path)
		}
	}
}
