package compat

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"sync"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

const module = "github.com/weir-run/weir"

// goPackage is a package as described by go list.
type goPackage struct {
	ImportPath, Name, Dir, Export string
	GoFiles                       []string
}

// packages returns the packages of both programs and the public ones, by import path.
var packages = sync.OnceValues(func() (map[string]goPackage, error) {
	// With the flags of programtest.Build, the compiled packages are in the build cache already.
	args := []string{"list", "-trimpath", "-buildvcs=false", "-export", "-deps", "-json=ImportPath,Name,Dir,Export,GoFiles", "./cmd/weir"}
	entries, err := os.ReadDir(programtest.File("."))
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if e.IsDir() && !notPublic.MatchString(e.Name()) {
			args = append(args, "./"+e.Name()+"/...")
		}
	}
	var stderr bytes.Buffer
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Env, cmd.Stderr = programtest.File("."), append(os.Environ(), "CGO_ENABLED=0"), &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("go list: %w\n%s", err, &stderr)
	}
	all := map[string]goPackage{}
	for decoder := json.NewDecoder(bytes.NewReader(out)); decoder.More(); {
		var p goPackage
		if err := decoder.Decode(&p); err != nil {
			return nil, err
		}
		all[p.ImportPath] = p
	}
	return all, nil
})

// notPublic matches the top directories whose packages are not for users.
var notPublic = regexp.MustCompile(`^([._].*|bench|bin|cmd|dist|internal|templates|test|testdata)$`)

// loader reads packages. It is not safe for concurrent use.
type loader struct {
	t        *testing.T
	packages map[string]goPackage
	files    *token.FileSet
	importer types.Importer
}

func newLoader(t *testing.T) *loader {
	t.Helper()
	all, err := packages()
	if err != nil {
		t.Fatal(err)
	}
	l := &loader{t: t, packages: all, files: token.NewFileSet()}
	l.importer = importer.ForCompiler(l.files, "gc", func(path string) (io.ReadCloser, error) { return os.Open(all[path].Export) })
	return l
}

// exports returns a package as its importers see it.
func (l *loader) exports(importPath string) *types.Package {
	l.t.Helper()
	p, err := l.importer.Import(importPath)
	if err != nil {
		l.t.Fatalf("import %s: %v", importPath, err)
	}
	return p
}

// source returns a package of this module with its unexported names, and the type and value of each
// expression in it.
func (l *loader) source(dir string) (*types.Package, map[ast.Expr]types.TypeAndValue) {
	l.t.Helper()
	listed, ok := l.packages[path.Join(module, dir)]
	if !ok {
		l.t.Fatalf("there is no package %s; if it has moved, change its name in this test", dir)
	}
	var files []*ast.File
	for _, name := range listed.GoFiles {
		f, err := parser.ParseFile(l.files, filepath.Join(listed.Dir, name), nil, parser.SkipObjectResolution)
		if err != nil {
			l.t.Fatal(err)
		}
		files = append(files, f)
	}
	info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
	p, err := (&types.Config{Importer: l.importer}).Check(listed.ImportPath, l.files, files, info)
	if err != nil {
		l.t.Fatal(err)
	}
	return p, info.Types
}

// constants returns the constant strings in some packages that match a pattern.
func (l *loader) constants(pattern string, dirs ...string) surface {
	l.t.Helper()
	found, wanted := surface{}, regexp.MustCompile(pattern)
	for _, dir := range dirs {
		_, expressions := l.source(dir)
		for _, e := range expressions {
			if e.Value != nil && e.Value.Kind() == constant.String && wanted.MatchString(constant.StringVal(e.Value)) {
				found[constant.StringVal(e.Value)] = true
			}
		}
	}
	return found
}
