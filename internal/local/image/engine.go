package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/distribution/reference"
)

var errNoEngine = errors.New("no container engine found: install docker, podman or buildah")

// The engines, in the order in which they are tried.
const docker, podman, buildah = "docker", "podman", "buildah"

// engineStopTimeout is how long an interrupted engine may clean up.
const engineStopTimeout = 10 * time.Second

// engine runs the commands of a container engine.
type engine struct {
	program string
	// kind is docker, podman or buildah. It may differ from the program's name: podman can be installed as docker.
	kind     string
	platform string
	output   io.Writer
}

// findEngine returns the engine with a name or path, or else the first one that works.
func findEngine(ctx context.Context, program, platform string, output io.Writer) (*engine, error) {
	programs := []string{docker, podman, buildah}
	if program != "" {
		programs = []string{program}
	}
	var errs []error
	for _, name := range programs {
		e := &engine{program: name, platform: platform, output: output}
		err := e.identify(ctx)
		if err == nil {
			return e, nil
		}
		if program != "" || !errors.Is(err, exec.ErrNotFound) {
			errs = append(errs, err)
		}
	}
	if len(errs) == 0 {
		return nil, errNoEngine
	}
	return nil, errors.Join(errs...)
}

// identify sets the kind, and checks that the engine works.
func (e *engine) identify(ctx context.Context) error {
	version, err := e.command(ctx, "--version").Output()
	if err != nil {
		return fmt.Errorf("%s --version: %w", e, err)
	}
	e.kind, _, _ = strings.Cut(strings.ToLower(string(version)), " ")
	if strings.HasPrefix(e.kind, podman) { // such as podman-remote
		e.kind = podman
	}
	if !slices.Contains([]string{docker, podman, buildah}, e.kind) {
		return fmt.Errorf("%s is not docker, podman or buildah: choose one of these with --engine", e)
	}
	if _, err := e.command(ctx, "info").Output(); err != nil {
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			err = fmt.Errorf("%.500s", bytes.TrimSpace(exit.Stderr))
		}
		return fmt.Errorf("%s does not work: start it, or choose another engine with --engine: %w", e, err)
	}
	return nil
}

func (e *engine) String() string { return e.program }

func (e *engine) command(ctx context.Context, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, e.program, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) }
	cmd.WaitDelay = engineStopTimeout
	return cmd
}

// run sends both streams of a command to output.
func (e *engine) run(ctx context.Context, output io.Writer, args ...string) error {
	cmd := e.command(ctx, args...)
	cmd.Stdout = output
	cmd.Stderr = output
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s %s: %w", e, args[0], err)
	}
	return nil
}

// build builds the Dockerfile in dir.
func (e *engine) build(ctx context.Context, dir, name string, flags []string) error {
	args := []string{"build", "--platform=" + e.platform, "--tag=" + name, "--file=" + filepath.Join(dir, "Dockerfile")}
	if e.kind != docker {
		// Only Docker's format has HEALTHCHECK. Older versions do not set BUILDPLATFORM.
		args = append(args, "--format=docker", "--layers", "--build-arg=BUILDPLATFORM=linux/"+runtime.GOARCH)
	}
	return e.run(ctx, e.output, slices.Concat(args, flags, []string{dir})...)
}

var (
	digestPattern = regexp.MustCompile(`^sha256:[0-9a-f]{64}$`)
	// pushedLine ends the output of docker push.
	pushedLine = regexp.MustCompile(`(?m)^\S+: digest: (\S+) size: `)
)

// push returns the digest that the image has in its registry. It may write the file digestFile.
func (e *engine) push(ctx context.Context, name reference.Named, digestFile string) (digest string, _ error) {
	args := []string{"push"}
	if e.kind != docker {
		args = append(args, "--digestfile="+digestFile)
	}
	var printed bytes.Buffer
	if err := e.run(ctx, io.MultiWriter(e.output, &printed), slices.Concat(args, e.registryFlags(name), []string{name.String()})...); err != nil {
		return "", fmt.Errorf("%w; if the registry has refused, run %s login %s", err, e, reference.Domain(name))
	}
	if written, err := os.ReadFile(digestFile); err == nil {
		digest = string(bytes.TrimSpace(written))
	} else if found := pushedLine.FindSubmatch(printed.Bytes()); found != nil {
		digest = string(found[1])
	}
	if !digestPattern.MatchString(digest) {
		return "", fmt.Errorf("%s push has not named the digest of the image: choose another engine with --engine", e)
	}
	return digest, nil
}

// canPull reports whether the registry still has an image. No cheaper command asks that in all three engines.
func (e *engine) canPull(ctx context.Context, name reference.Named, digest string) bool {
	args := []string{"pull", "--quiet", "--platform=" + e.platform}
	if e.kind == buildah {
		args = append(args, "--policy=always")
	}
	return e.command(ctx, slices.Concat(args, e.registryFlags(name), []string{name.Name() + "@" + digest})...).Run() == nil
}

// registryFlags let podman and buildah use a registry on this machine without TLS, as Docker does.
func (e *engine) registryFlags(name reference.Named) []string {
	host := (&url.URL{Host: reference.Domain(name)}).Hostname()
	isLoopback := host == "localhost" || net.ParseIP(host).IsLoopback()
	if e.kind != docker && isLoopback {
		return []string{"--tls-verify=false"}
	}
	return nil
}
