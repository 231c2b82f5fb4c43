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

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/build"
	"github.com/weir-run/weir/internal/logs"
	"github.com/weir-run/weir/internal/stack"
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
func prepareUp(file string, out io.Writer) (project *build.Project, unlock func(), err error) {
	if file == "" {
		if file, err = stack.Find("."); errors.Is(err, stack.ErrNoFile) {
			return nil, nil, fmt.Errorf("%w: create stack.yaml as `weir help up` shows, use -f FILE, or serve a program without a file with `weir run -- COMMAND`", err)
		} else if err != nil {
			return nil, nil, err
		}
	}
	dir, err := buildDir(file)
	if err != nil {
		return nil, nil, err
	}
	if unlock, err = lockDir(dir); err != nil {
		return nil, nil, fmt.Errorf("weir up may already be running for %s: %w", file, err)
	}
	if project, err = build.New(build.Config{Stack: file, Dir: dir, Output: out, Weir: ownSource()}); err != nil {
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
	return project, unlock, errors.Join(err, os.Setenv("WEIR_PROVIDER", "local"), os.Setenv("WEIR_STACK", file))
}

// buildDir returns the directory for the builds of a stack file, in the user's cache.
func buildDir(file string) (string, error) {
	path, err := filepath.Abs(file)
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
