package programtest

import (
	"os"
	"path/filepath"
	"sync"
)

// File returns the absolute path of a file of this repository, given relative to
// its root: File("testdata/stack.yaml"). It works in tests of every package.
func File(path string) string { return filepath.Join(root(), filepath.FromSlash(path)) }

// root is the directory of go.mod. `go test` runs a test in the directory of its
// package, which is below it. Test binaries that run as another program may be
// elsewhere.
var root = sync.OnceValue(func() string {
	dir, err := os.Getwd()
	for err == nil && dir != filepath.Dir(dir) {
		if _, missing := os.Stat(filepath.Join(dir, "go.mod")); missing == nil {
			return dir
		}
		dir = filepath.Dir(dir)
	}
	panic("programtest: no go.mod above the working directory")
})
