package build

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
)

// goBuildHelperFile is the program with which weir's own templates build a handler, also in their Dockerfiles.
const goBuildHelperFile = "buildhandler.go"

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

func (b *builder) buildGo(ctx context.Context, program string) error {
	if b.hasTemplateFile(goBuildHelperFile) {
		warning, err := b.runForOutput(ctx, b.dir, "go", "run", goBuildHelperFile, program)
		if warning != "" {
			b.project.printPrefixed(b.name, warning)
		}
		return err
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
