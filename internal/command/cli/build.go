package cli

import (
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/weir-run/weir/internal/command/server"
	"github.com/weir-run/weir/internal/local/image"
	"github.com/weir-run/weir/internal/local/stack"
)

var platformPattern = regexp.MustCompile(`^linux/\w+(/[\w.]+)?$`)

// buildOptions have the names that they have in faas-cli, if it has them.
type buildOptions struct {
	stackSelection
	builder   image.Builder
	buildArgs []string
}

func newBuildCommand(o server.Options) *cobra.Command {
	var b buildOptions
	cmd := &cobra.Command{
		Use:   "build [flags] [-- FLAGS OF THE ENGINE]",
		Short: "Build and push the images of a stack file",
		Long: `Builds an image for each function that has lang and handler, with docker, podman or buildah. It uses the same
templates and files as "weir up", and the fwatchdog beside weir if that fits the platform.

With --push, weir pushes each image, and records its digest in weir-images.json beside the stack file.
"weir generate" then names that digest, so new code replaces the pods. An image whose files and settings have not
changed since its push is not built again.`,
		Example: `  weir build --push && weir generate | kubectl apply -f -
  weir build --filter hello --platform linux/arm64
  weir build --push --rebuild -- --pull --no-cache`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 && cmd.ArgsLenAtDash() != 0 {
				return fmt.Errorf("build: unexpected argument %q: use --filter for a function, or -f for the stack file", args[0])
			}
			b.builder.EngineArgs = args
			if err := b.run(cmd, o); err != nil {
				return fmt.Errorf("build: %w", err)
			}
			return nil
		},
	}
	flags := cmd.Flags()
	b.register(flags, "the stack `FILE`")
	flags.BoolVar(&b.builder.Push, "push", false, "push each image to its registry, and record its digest")
	flags.BoolVar(&b.builder.Rebuild, "rebuild", false, "with --push, also build the images that have not changed, as for a newer base image")
	flags.StringVar(&b.builder.Engine, "engine", "", "the `PROGRAM` that builds (default the first that works of docker, podman and buildah)")
	flags.StringVar(&b.builder.Platform, "platform", "", "the `PLATFORM` of the cluster's nodes, such as linux/amd64 (default Linux with this machine's processor)")
	flags.StringArrayVarP(&b.buildArgs, "build-arg", "b", nil, "a build argument for all functions, as `NAME=VALUE`; repeat it for more")
	flags.StringArrayVarP(&b.builder.BuildOptions, "build-option", "o", nil, "the `NAME` of a set of system packages in the template, such as dev")
	return cmd
}

func (b *buildOptions) run(cmd *cobra.Command, o server.Options) error {
	builder := &b.builder
	if builder.Platform == "" {
		builder.Platform = "linux/" + runtime.GOARCH
	} else if !platformPattern.MatchString(builder.Platform) {
		return fmt.Errorf("--platform %.100q: expected one platform, such as linux/amd64 or linux/arm64", builder.Platform)
	}
	builder.BuildArgs = map[string]string{}
	for _, arg := range b.buildArgs {
		name, value, found := strings.Cut(arg, "=")
		if !found || name == "" {
			return errors.New("--build-arg: expected NAME=VALUE")
		}
		builder.BuildArgs[name] = value
	}
	if b.url() != nil {
		return errors.New("the stack file is a URL: expected a file beside the folders of its functions")
	}
	file, err := b.load(stack.Options{Cluster: true, Images: true}, cmd.ErrOrStderr())
	if err != nil {
		return err
	}
	setting := os.Getenv("WEIR_FWATCHDOG")
	builder.Fwatchdog, err = findFwatchdog(setting, o.Version, o.Commit)
	if err != nil && setting != "" { // otherwise the published image has one
		return err
	}
	builder.OwnFiles = projectOwnFiles(file.Path, os.Getenv("WEIR_DATA_DIR"))
	builder.Weir = weirModuleSource(o.Version, o.Commit)
	builder.Output = cmd.ErrOrStderr()
	ctx, stop := signal.NotifyContext(cmd.Context(), syscall.SIGINT, syscall.SIGTERM) // so that the copies of the sources are removed
	defer stop()
	err = builder.Build(ctx, file)
	if err != nil && ctx.Err() != nil {
		return errors.New("interrupted")
	}
	return err
}
