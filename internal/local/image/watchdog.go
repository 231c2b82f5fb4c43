package image

import (
	"bytes"
	"context"
	"crypto/sha256"
	"debug/buildinfo"
	"debug/elf"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/weir-run/weir/internal/local/stack"
)

// watchdogArg is the build argument that names the image from which a template copies fwatchdog.
const watchdogArg = "WATCHDOG_IMAGE"

// publishedWatchdog is the default of watchdogArg in weir's templates. A Dockerfile with another default keeps it.
const publishedWatchdog = "ghcr.io/weir-run/fwatchdog:latest"

var usesPublishedWatchdog = regexp.MustCompile(`(?m)^ARG ` + watchdogArg + `=` + regexp.QuoteMeta(publishedWatchdog) + `\s*$`)

// addWatchdog adds the context of an image with this machine's fwatchdog, which takes the place of the published one.
func (b *Builder) addWatchdog(f *stack.Function, in *inputs) error {
	dockerfile, err := os.ReadFile(filepath.Join(in.context, "Dockerfile"))
	if err != nil {
		return fmt.Errorf("the Dockerfile: %w", errors.Unwrap(err)) // without the temporary path
	}
	if in.args[watchdogArg] != "" || !usesPublishedWatchdog.Match(dockerfile) {
		return nil
	}
	programs := map[string]string{"fwatchdog": b.Fwatchdog}
	if bytes.Contains(dockerfile, []byte("/fwatchdog-classic")) {
		programs["fwatchdog-classic"] = filepath.Join(filepath.Dir(b.Fwatchdog), "fwatchdog-classic")
	}
	for name, path := range programs {
		if err := checkFit(path, b.Platform); err != nil {
			b.printf(f, "using %s, because this machine's %s %v. To use your own, build it for %s with CGO_ENABLED=0, and set WEIR_FWATCHDOG to its path",
				publishedWatchdog, name, err, b.Platform)
			return nil
		}
	}
	in.watchdog = filepath.Join(in.dir, "watchdog")
	return writeWatchdogContext(in.watchdog, programs)
}

// checkFit returns why a program does not run in every image of a platform. The error continues a sentence.
func checkFit(path, platform string) error {
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return errors.New("is missing or no Go program")
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	own := settings["GOOS"] + "/" + settings["GOARCH"]
	if !strings.HasPrefix(platform+"/", own+"/") { // a variant may follow
		return fmt.Errorf("is for %s", own)
	}
	program, err := elf.Open(path)
	if err != nil {
		return fmt.Errorf("cannot be read: %w", err)
	}
	defer func() { _ = program.Close() }()
	if slices.ContainsFunc(program.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return errors.New("needs this machine's C library")
	}
	return nil
}

// writeWatchdogContext creates dir with a Dockerfile and programs, which are paths by name.
func writeWatchdogContext(dir string, programs map[string]string) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	for name, path := range programs {
		content, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		copied := filepath.Join(dir, name)
		if err := os.WriteFile(copied, content, 0o700); err != nil {
			return err
		}
		if err := os.Chmod(copied, 0o755); err != nil { // whatever the umask is
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, "Dockerfile"), []byte("FROM scratch\nCOPY fwatchdog* /\n"), 0o600)
}

// buildWatchdogImage names the image after its content, so that builds with different programs can run at once.
func (b *Builder) buildWatchdogImage(ctx context.Context, dir string) (name string, _ error) {
	sum := sha256.New()
	if err := describeFiles(sum, dir); err != nil {
		return "", err
	}
	name = fmt.Sprintf("localhost/weir-fwatchdog:%.6x", sum.Sum(nil))
	return name, b.engine.build(ctx, dir, name, []string{"--quiet"})
}
