package build

import (
	"bytes"
	"cmp"
	"context"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/weir-run/weir/internal/base/buildinfo"
	"github.com/weir-run/weir/internal/local/sources"
)

// WeirModuleSource is where builds get weir's Go module for the handlers that import it.
type WeirModuleSource struct {
	// Checkout is the directory of the module, if weir runs from one.
	Checkout string
	// Version is for the go command, and is used without a Checkout.
	Version string
}

// convertInprocToHTTP makes a build of golang-inproc one of golang-http, which calls the same Handle. The
// template links the watchdog into the handler, but each local replica has a fwatchdog already.
func (b *builder) convertInprocToHTTP(ctx context.Context) error {
	main := filepath.Join(b.dir, "main.go")
	own, _ := os.ReadFile(main)
	inproc, err := fs.ReadFile(BuiltInTemplates(), "golang-inproc/main.go")
	if err != nil || !bytes.Equal(own, inproc) {
		return err
	}
	if err := copyBuiltInFile("golang-http/main.go", main); err != nil {
		return err
	}
	// configureServerPort replaces the port.
	b.env["mode"], b.env["fprocess"], b.env["upstream_url"] = "http", "./handler", "http://127.0.0.1:8082"
	b.env["handler_restart"] = cmp.Or(b.env["handler_restart"], "true")
	return b.setWeirModuleVersion(ctx)
}

// setWeirModuleVersion replaces the version of weir in the template's go.mod with that of this program. If the
// handler does not import weir, the requirement goes away, and the build needs no download.
func (b *builder) setWeirModuleVersion(ctx context.Context) error {
	goMod, err := os.ReadFile(filepath.Join(b.dir, "go.mod"))
	if err != nil || bytes.Contains(goMod, []byte(buildinfo.Module+" =>")) { // the project has its own source
		return err
	}
	imported, err := importsWeir(filepath.Join(b.dir, b.handler))
	if err != nil {
		return err
	}
	source := b.project.cfg.Weir
	switch {
	case !imported:
		return b.run(ctx, b.dir, "go", "mod", "edit", "-droprequire="+buildinfo.Module)
	case source.Checkout == "":
		return b.run(ctx, b.dir, "go", "mod", "edit", "-require="+buildinfo.Module+"@"+source.Version)
	}
	// With these checksums, the modules that weir was built from need no network.
	sums, err := os.Open(filepath.Join(source.Checkout, "go.sum"))
	if err != nil {
		return err
	}
	defer func() { _ = sums.Close() }()
	if err := sources.WriteFile(filepath.Join(b.dir, "go.sum"), sums, 0o600); err != nil {
		return err
	}
	return b.run(ctx, b.dir, "go", "mod", "edit", "-replace="+buildinfo.Module+"="+source.Checkout)
}

// importsWeir reports whether a Go file in dir or below names a package of weir.
func importsWeir(dir string) (found bool, err error) {
	err = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() || filepath.Ext(path) != ".go" {
			return err
		}
		text, err := os.ReadFile(path)
		found = found || bytes.Contains(text, []byte(`"`+buildinfo.Module+"/"))
		return err
	})
	return found, err
}
