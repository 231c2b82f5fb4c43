package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/command/stackstore"
	"github.com/weir-run/weir/internal/local"
	"github.com/weir-run/weir/internal/local/build"
	"github.com/weir-run/weir/internal/local/stack"
)

func newUpCommand(o server.Options) *cobra.Command {
	var file string
	var verbose bool
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Build and run the functions of a stack file",
		Long: `Builds the functions of a stack file, and runs them as processes. It needs no container engine. When you save a
source file or the stack file, it builds and replaces what has changed.

A function with weir/zero starts with its first request, and stops when it is idle. The others keep running.

"weir new" creates a function from a template. For your own programs, a stack.yaml can be as short as this:

    functions:
      site:
        fprocess: python3 -m http.server --bind 127.0.0.1 $PORT
        environment: {mode: http}
        annotations: {weir/zero: "true"}
      shout:
        fprocess: tr a-z A-Z

weir listens on 127.0.0.1:8080, with its metrics on port 8082 and its dashboard on 8083. Ctrl-C stops it.
For a second weir up, set WEIR_LISTEN; its metrics then take a free port.
Asynchronous calls are stored in your home directory, and continue when you start the same stack file again.`,
		Example: `  weir up
  WEIR_LISTEN=127.0.0.1:9000 weir up -f shop.yml`,
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if len(args) > 0 {
				return fmt.Errorf("unexpected argument %q: expected weir up [-f FILE]", args[0])
			}
			if file == "" {
				file, err = stack.Find(".")
				if errors.Is(err, stack.ErrNoFile) {
					return fmt.Errorf("%w: create one with `weir new` or as `weir help up` shows, use -f FILE, or serve a program without a file with `weir run -- COMMAND`", err)
				} else if err != nil {
					return err
				}
			}
			values := map[string]string{"WEIR_PROVIDER": "local", "WEIR_STACK": file}
			// Users change the address of weir to run several, which cannot share the port of the dashboard.
			if os.Getenv("WEIR_LISTEN") == "" {
				values["WEIR_DASHBOARD_LISTEN"] = cmp.Or(os.Getenv("WEIR_DASHBOARD_LISTEN"), "127.0.0.1:8083")
			}
			return runWithConfigAndLog(o, values, func(l *serverLaunch) error {
				return l.buildAndServe(file, verbose || hasLogSettings(), cmd.OutOrStdout())
			})
		},
	}
	cmd.Flags().StringVarP(&file, "file", "f", "", "the stack `FILE` "+stackFileDefault)
	cmd.Flags().BoolVarP(&verbose, "verbose", "v", false, verboseUsage)
	return cmd
}

// buildAndServe builds and serves the functions of a stack file, and builds them again whenever their sources change.
func (l *serverLaunch) buildAndServe(file string, verbose bool, stdout io.Writer) error {
	file = stack.AnchorPath(file) // before the build, during which a link may move
	dir, unlock, err := lockCacheDir(file)
	if err != nil {
		return err
	}
	defer unlock()
	builds, unlockBuilds, err := lockBuildsDir(file, filepath.Base(dir))
	if err != nil {
		return err
	}
	defer unlockBuilds()
	project, err := build.New(build.Config{
		Stack: file, Dir: dir, BuildsDir: builds, OwnFiles: projectOwnFiles(file, l.config.DataDir), Output: l.Output, Weir: weirModuleSource(l.Version, l.Commit),
	})
	if err != nil {
		return err
	}
	defer project.Close()
	if err := project.Build(context.Background()); err != nil {
		return err
	}
	l.Local = func(c *local.Config) { c.Load = project.Load }
	if !verbose {
		briefLog{out: l.Output, namesFunctions: true, notices: upNotices}.use(l)
	}
	defer l.useProjectStore(file, project.FunctionNames())()
	l.openMetricsPort()
	l.reloading = project.Refresh
	l.started = func(ctx context.Context, w *server.Server) {
		if verbose {
			go w.LogFunctionURLs(ctx)
		} else {
			go printStackURLs(ctx, stdout, w, l.config.BasicAuthUser)
		}
		go pruneOtherProjects(dir)
		go retireAbandonedBuilds()
		project.Watch(ctx, w)
	}
	return l.serve()
}

// openMetricsPort moves the metrics to any free port if the user has chosen none, and another weir up has the usual one.
func (l *serverLaunch) openMetricsPort() {
	if os.Getenv("WEIR_METRICS_LISTEN") != "" {
		return
	}
	listener, err := server.ListenTCP(l.config.MetricsListen)
	if err != nil {
		l.Log.Warn("the metrics get another port; to choose it, set WEIR_METRICS_LISTEN", "error", err)
		l.config.MetricsListen = loopbackAddress(0)
		return
	}
	l.Listeners = map[string]net.Listener{l.config.MetricsListen: listener}
}

// projectOwnFiles returns the places to which weir writes. They may be in the project, as nohup.out is.
func projectOwnFiles(file, data string) []string {
	state, _ := server.StateDir() // without one, weir writes nothing there
	own := []string{"/dev/stdout", "/dev/stderr", state, os.TempDir()}
	if dir, err := cacheDir(file); err == nil {
		own = append(own, filepath.Dir(dir))
	}
	if data != "" {
		own = append(own, data)
		for _, name := range []string{"jetstream", "password", "secret-links", "sizes"} { // data may be a handler's folder itself
			own = append(own, filepath.Join(data, name))
		}
	}
	return own
}

// pruneOtherProjects deletes the unused dependencies of the projects that are not running, and may never run again.
func pruneOtherProjects(ownDir string) {
	cache := filepath.Dir(ownDir)
	projects, _ := os.ReadDir(cache)
	for _, project := range projects {
		dir := filepath.Join(cache, project.Name())
		if dir == ownDir || len(build.UnusedDependencies(dir)) == 0 {
			continue
		}
		if unlock, err := server.LockDir(dir); err == nil {
			build.RemoveDependencies(build.UnusedDependencies(dir))
			unlock()
		}
	}
}

// retireAbandonedBuilds deletes the builds of killed instances whose projects have not run again.
func retireAbandonedBuilds() {
	parent, err := buildsParent()
	if err != nil {
		return
	}
	projects, _ := os.ReadDir(parent)
	for _, project := range projects {
		dir := filepath.Join(parent, project.Name())
		if !build.IsAbandoned(dir) {
			continue
		}
		if unlock, err := server.LockDir(dir); err == nil {
			build.RetireAbandoned(dir)
			unlock()
		}
	}
}

// cacheDir returns the directory for the dependencies of a stack file, in the user's cache.
func cacheDir(file string) (string, error) {
	path, err := filepath.Abs(file)
	if err != nil {
		return "", err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, "weir", stackstore.ProjectName(path)), nil
}
