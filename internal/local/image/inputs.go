package image

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/local/build"
	"github.com/weir-run/weir/internal/local/sources"
	"github.com/weir-run/weir/internal/local/stack"
)

// packagesArg is the build argument in which templates take the names of system packages.
const packagesArg = "ADDITIONAL_PACKAGE"

// inputs are what an image is built from.
type inputs struct {
	// dir contains context and watchdog.
	dir string
	// context is the directory with the Dockerfile.
	context string
	// watchdog is the context of the image with fwatchdog, or "" if the Dockerfile gets that program elsewhere.
	watchdog string
	args     map[string]string
}

// prepare writes the inputs of a function's image to dir.
func (b *Builder) prepare(ctx context.Context, file *stack.File, f *stack.Function, dir string) (*inputs, error) {
	in := &inputs{dir: dir, context: filepath.Join(dir, "context"), args: map[string]string{}}
	cfg := build.Config{Stack: file.Path, Dir: in.context, OwnFiles: append(slices.Clip(b.OwnFiles), dir), Output: b.Output, Weir: b.Weir}
	template, err := build.WriteImageContext(ctx, cfg, f, file.Copy)
	if err != nil {
		return nil, err
	}
	maps.Copy(in.args, f.BuildArgs)
	maps.Copy(in.args, b.BuildArgs)
	for _, name := range slices.Concat(f.BuildOptions, b.BuildOptions) {
		i := slices.IndexFunc(template.BuildOptions, func(o build.BuildOption) bool { return o.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("the template %s has no build option %.100q: remove it, or name the packages in the build argument %s", f.Lang, name, packagesArg)
		}
		packages := slices.Concat(strings.Fields(in.args[packagesArg]), template.BuildOptions[i].Packages)
		in.args[packagesArg] = strings.Join(packages, " ")
	}
	return in, b.addWatchdog(f, in)
}

// checksum identifies the files and settings of a build. It does not cover what the engine downloads.
func (in *inputs) checksum(platform string, engineArgs []string) (string, error) {
	sum := sha256.New()
	fmt.Fprintf(sum, "%q %q %q\n", platform, engineArgs, in.args) // fmt sorts a map
	if err := describeFiles(sum, in.dir); err != nil {
		return "", err
	}
	return fmt.Sprintf("%x", sum.Sum(nil)), nil
}

// describeFiles writes a line for each file below dir.
func describeFiles(w io.Writer, dir string) error {
	return fs.WalkDir(os.DirFS(dir), ".", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		return sources.DescribeFile(w, name, filepath.Join(dir, name))
	})
}
