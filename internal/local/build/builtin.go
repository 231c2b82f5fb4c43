package build

import (
	"archive/zip"
	_ "embed"
	"io/fs"
	"strings"
	"sync"
)

// This file is the copy of templates/ that is built into weir.
//
// It is an archive because go:embed and `go install` leave out directories with a go.mod, which the Go
// templates have, and file modes. `go test ./internal/local/build -run SameAs -update` writes it.

//go:embed templates.zip
var templatesZip string

// BuiltInTemplates returns a file system with one directory for each template.
var BuiltInTemplates = sync.OnceValue(func() fs.FS {
	r, err := zip.NewReader(strings.NewReader(templatesZip), int64(len(templatesZip)))
	if err != nil {
		panic("the built-in templates are damaged: " + err.Error())
	}
	return r
})

// BuiltInNames returns the names of the templates in alphabetical order.
func BuiltInNames() []string {
	names, _ := fs.Glob(BuiltInTemplates(), "*") // the pattern is valid
	return names
}
