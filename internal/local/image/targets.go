package image

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distribution/reference"

	"github.com/weir-run/weir/internal/local/stack"
)

// target is a function with the full name of its image.
type target struct {
	*stack.Function
	name reference.Named
}

// unusedKeys are keys of faas-cli for builds, each with what takes its place.
var unusedKeys = [][2]string{
	{"platforms", "use --platform"},
	{"build_platforms", "use --platform"},
	{"build_secrets", "give the engine's --secret after --"},
}

func isBuilt(f *stack.Function) bool { return f.Lang != "" && f.Handler != "" && !f.SkipBuild }

// parseName completes the name of an image as Kubernetes does: with Docker Hub as its registry, and the tag latest.
func parseName(image string) (reference.Named, error) {
	name, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return nil, err
	}
	return reference.TagNameOnly(name), nil
}

// targetsOf returns the images to build, each once, or the mistakes of all functions.
func (b *Builder) targetsOf(file *stack.File) ([]target, error) {
	var targets []target
	var errs []error
	for _, f := range file.Functions {
		if !isBuilt(f) {
			b.printf(f, "skipped: only functions with lang and handler, and without skip_build, are built")
			continue
		}
		name, err := b.nameOf(f)
		if err != nil {
			errs = append(errs, f.PositionOf("image").Errorf("%s: %w", f.Name, err))
			continue
		}
		for _, unused := range unusedKeys {
			if at, isSet := f.Keys[unused[0]]; isSet {
				b.printf(f, "%s", at.Sprintf("%s is not used: %s", unused[0], unused[1]))
			}
		}
		i := slices.IndexFunc(targets, func(t target) bool { return t.name.String() == name.String() })
		if i < 0 {
			targets = append(targets, target{Function: f, name: name})
		} else if !isSameBuild(f, targets[i].Function) {
			errs = append(errs, f.PositionOf("image").Errorf("%s and %s are built differently, but both as %s: give each its own image", targets[i].Name, f.Name, f.Image))
		}
	}
	if len(targets)+len(errs) == 0 {
		return nil, fmt.Errorf("%s has no function to build: weir new creates one", file.Path)
	}
	return targets, errors.Join(errs...)
}

func isSameBuild(a, b *stack.Function) bool {
	return a.Lang == b.Lang && filepath.Clean(a.Handler) == filepath.Clean(b.Handler) &&
		maps.Equal(a.BuildArgs, b.BuildArgs) && slices.Equal(a.BuildOptions, b.BuildOptions)
}

func (b *Builder) nameOf(f *stack.Function) (reference.Named, error) {
	const example = "image: ghcr.io/ACCOUNT/"
	if f.Image == "" {
		return nil, fmt.Errorf("it has no image: add a line such as %s%s", example, f.Name)
	}
	name, err := parseName(f.Image)
	if err != nil {
		return nil, fmt.Errorf("image %.200q: %w; expected a line such as %s%s", f.Image, err, example, f.Name)
	}
	if _, hasDigest := name.(reference.Digested); hasDigest {
		return nil, errors.New("no build can choose the digest of its image: remove the part from @ on, or set skip_build: true")
	}
	if b.Push && !strings.Contains(f.Image, "/") {
		return nil, fmt.Errorf("the image %s names no registry to push to: put yours before the name, as in %s%[1]s", f.Image, example)
	}
	return name, nil
}

// CheckName returns why a text is no name of an image, or nil.
func CheckName(image string) error {
	_, err := parseName(image)
	return err
}
