package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"go.yaml.in/yaml/v3"

	"github.com/weir-run/weir/internal/build"
	"github.com/weir-run/weir/internal/logs"
)

// upDefaults are the defaults of settings for `weir up`, which serves only this machine.
var upDefaults = map[string]string{
	"WEIR_LISTEN":         "127.0.0.1:8080",
	"WEIR_METRICS_LISTEN": "127.0.0.1:8082",
}

func newUpCommand() *cobra.Command {
	var file string
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Build and run the functions of a stack file",
		Long: `Builds the functions of a stack file, and runs them as processes that scale to and from zero. It needs no
container engine. When you save a source file or the stack file, it builds and replaces what has changed.

A stack.yaml can be as short as this:

    functions:
      site:
        fprocess: python3 -m http.server $PORT
        environment: {mode: http}
      shout:
        fprocess: tr a-z A-Z

weir listens on 127.0.0.1:8080, and its dashboard on 127.0.0.1:8083. Ctrl-C stops it.`,
		Example: `  weir up
  WEIR_LISTEN=127.0.0.1:9000 weir up -f shop.yml`,
		RunE: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 {
				return fmt.Errorf("unexpected argument %q: expected weir up [-f FILE]", args[0])
			}
			return withLog(func(out *logs.Writer) error {
				project, unlock, err := prepareUp(file, out)
				if err != nil {
					return err
				}
				defer unlock()
				return serve(out, serveOptions{project: project})
			})
		},
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "the stack `FILE` (default stack.yaml, stack.yml, or the only YAML file with functions)")
	return cmd
}

// prepareUp sets the environment variables with which weir runs the functions of a stack file.
func prepareUp(stack string, out io.Writer) (project *build.Project, unlock func(), err error) {
	if stack == "" {
		if stack, err = findStack("."); err != nil {
			return nil, nil, err
		}
	}
	dir, err := buildDir(stack)
	if err != nil {
		return nil, nil, err
	}
	if unlock, err = lockDir(dir); err != nil {
		return nil, nil, fmt.Errorf("weir up may already be running for %s: %w", stack, err)
	}
	if project, err = build.New(build.Config{Stack: stack, Dir: dir, Output: out, Weir: ownSource()}); err != nil {
		unlock()
		return nil, nil, err
	}
	// Users change the address of weir to run several, which cannot share the port of the dashboard.
	if os.Getenv("WEIR_LISTEN") == "" && os.Getenv("WEIR_DASHBOARD_LISTEN") == "" {
		err = os.Setenv("WEIR_DASHBOARD_LISTEN", "127.0.0.1:8083")
	}
	for name, value := range upDefaults {
		err = errors.Join(err, os.Setenv(name, cmp.Or(os.Getenv(name), value)))
	}
	return project, unlock, errors.Join(err, os.Setenv("WEIR_PROVIDER", "local"), os.Setenv("WEIR_STACK", project.Stack()))
}

// findStack returns the stack file in dir.
func findStack(dir string) (string, error) {
	for _, name := range []string{"stack.yaml", "stack.yml"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err == nil {
			return filepath.Join(dir, name), nil
		}
	}
	var found []string
	for _, pattern := range []string{"*.yml", "*.yaml"} {
		files, err := filepath.Glob(filepath.Join(dir, pattern))
		if err != nil {
			return "", err
		}
		found = append(found, slices.DeleteFunc(files, func(file string) bool { return !hasFunctions(file) })...)
	}
	switch len(found) {
	case 0:
		return "", errors.New("no stack file in this directory: create a function with `faas-cli new --lang python3-http hello`, or use -f FILE")
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("several stack files, %s: select one with -f FILE", strings.Join(found, ", "))
}

func hasFunctions(file string) bool {
	var content struct{ Functions map[string]any }
	text, err := os.ReadFile(file)
	return err == nil && yaml.Unmarshal(text, &content) == nil && len(content.Functions) > 0
}

// buildDir returns the directory for the builds of a stack file, in the user's cache.
func buildDir(stack string) (string, error) {
	path, err := filepath.Abs(stack)
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, "weir", fmt.Sprintf("%s-%.6x", filepath.Base(filepath.Dir(path)), sha256.Sum256([]byte(path)))), nil
}

// runProject builds the functions again whenever their sources change, until ctx is done.
func (w *weir) runProject(ctx context.Context, project *build.Project) {
	go w.logFunctionURLs(ctx)
	project.Watch(ctx, w.reload)
}
