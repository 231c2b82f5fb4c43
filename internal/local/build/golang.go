package build

import (
	"bytes"
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
)

// goBuildHelperFile is the program with which weir's own templates build a handler, also in their Dockerfiles.
const goBuildHelperFile = "buildhandler.go"

// goStaticDir has the files that a Go handler reads, as in OpenFaaS's templates.
const goStaticDir = "static"

var goModule = regexp.MustCompile(`(?m)^module\s+"?([^\s"]+)`)

// addHandlerModule creates a workspace if the handler is a module that the template's go.mod does not
// mention. The Dockerfiles of such templates change go.mod in RUN instructions. As there, the handler
// gets the module path that the template imports.
func (b *builder) addHandlerModule(ctx context.Context) error {
	if filepath.Clean(b.handler) == "." || b.hasTemplateFile("go.work") || !b.hasTemplateFile(filepath.Join(b.handler, "go.mod")) {
		return nil
	}
	text, err := os.ReadFile(filepath.Join(b.dir, "go.mod"))
	if err != nil {
		return err
	}
	folder := "./" + filepath.ToSlash(filepath.Clean(b.handler))
	module := goModule.FindSubmatch(text)
	if module == nil || bytes.Contains(text, []byte("=> "+folder)) {
		return nil
	}
	path := string(module[1]) + folder[1:]
	// Handlers with several packages may refer to themselves.
	if err := b.run(ctx, b.dir, "go", "mod", "edit", "-module="+path, "-droprequire="+path, "-dropreplace="+path, folder+"/go.mod"); err != nil {
		return err
	}
	return b.run(ctx, b.dir, "go", "work", "init", ".", folder)
}

// linkStaticFiles puts the handler's static/ into the working directory too, as the Dockerfiles of weir's Go templates do.
// A symbolic link would not do, because filepath.WalkDir does not follow it.
func (b *builder) linkStaticFiles() error {
	if b.hasTemplateFile(goStaticDir) {
		return nil
	}
	handler := filepath.Join(b.dir, b.handler)
	err := fs.WalkDir(os.DirFS(handler), goStaticDir, func(name string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir():
			return os.Mkdir(filepath.Join(b.dir, name), 0o700)
		}
		return os.Link(filepath.Join(handler, name), filepath.Join(b.dir, name))
	})
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func (b *builder) buildGo(ctx context.Context, program string) error {
	if b.hasTemplateFile(goBuildHelperFile) {
		warning, err := b.runForOutput(ctx, b.dir, "go", "run", goBuildHelperFile, program)
		if warning != "" {
			b.project.printPrefixed(b.name, warning)
		}
		if err != nil {
			return err
		}
		return b.linkStaticFiles()
	}
	if err := b.addHandlerModule(ctx); err != nil {
		return err
	}
	args := []string{"build", "-o", program}
	if !b.hasTemplateFile("go.work") { // go build rejects -mod=mod in a workspace
		args = append(args, "-mod=mod")
	}
	return b.run(ctx, b.dir, "go", append(args, ".")...)
}
