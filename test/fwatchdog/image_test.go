package fwatchdog_test

import (
	"bytes"
	"debug/elf"
	"encoding/json"
	"fmt"
	"go/version"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// maxSize is the maximum size of fwatchdog in bytes, in the image that Dockerfile.watchdog builds.
const maxSize = 14_500_000

// buildsAsShipped reports whether this machine's Go is the release that the Dockerfile pins. With another
// one the size is that of a file which nobody gets.
func buildsAsShipped(t *testing.T) bool {
	t.Helper()
	dockerfile, err := os.ReadFile(programtest.File("Dockerfile.watchdog"))
	pinned := regexp.MustCompile(`golang:(\d+\.\d+)`).FindSubmatch(dockerfile)
	if err != nil || pinned == nil {
		t.Fatalf("Dockerfile.watchdog pins no release of Go: %v", err)
	}
	return version.Lang(runtime.Version()) == "go"+string(pinned[1])
}

// buildah builds images in a store of its own.
type buildah struct{ env []string }

// newBuildah skips the test if images cannot be built here.
func newBuildah(t testing.TB) *buildah {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can run programs of an image without a container engine")
	}
	for _, program := range []string{"buildah", "make", "ldd"} {
		interpreter(t, program)
	}
	dir := t.TempDir()
	conf := filepath.Join(dir, "storage.conf")
	text := fmt.Sprintf("[storage]\ndriver = \"vfs\"\ngraphroot = %q\nrunroot = %q\n", filepath.Join(dir, "store"), filepath.Join(dir, "run"))
	if err := os.WriteFile(conf, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	// chroot and vfs need neither a user namespace nor overlayfs.
	return &buildah{env: []string{"CONTAINERS_STORAGE_CONF=" + conf, "STORAGE_DRIVER=vfs", "BUILDAH_ISOLATION=chroot"}}
}

// run returns the output of a program that uses the store.
func (b *buildah) run(t testing.TB, program string, args ...string) string {
	t.Helper()
	cmd := exec.Command(program, args...)
	cmd.Env = append(os.Environ(), b.env...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s%s", program, strings.Join(args, " "), err, programtest.Clip(string(out)), programtest.Clip(stderr.String()))
	}
	return strings.TrimSpace(string(out))
}

// base makes an image of programs of this machine and their libraries, because
// tests pull no images.
func (b *buildah) base(t testing.TB, tag string, programs ...string) {
	t.Helper()
	context := t.TempDir()
	for _, name := range programs {
		path := interpreter(t, name)
		copyTree(t, path, filepath.Join(context, "bin", name))
		out, err := exec.Command("ldd", path).Output()
		if err != nil {
			t.Fatalf("ldd %s: %v", path, err)
		}
		for library := range strings.FieldsSeq(string(out)) {
			if filepath.IsAbs(library) {
				copyTree(t, library, filepath.Join(context, library))
			}
		}
	}
	mkdir(t, filepath.Join(context, "tmp"))
	if err := os.Chmod(filepath.Join(context, "tmp"), 0o777|os.ModeSticky); err != nil {
		t.Fatal(err)
	}
	b.fromScratch(t, tag, context, "ENV PATH=/usr/local/go/bin:/usr/bin:/bin GOPATH=/go GOMODCACHE=/modules GOCACHE=/cache GOTOOLCHAIN=local\n")
}

func (b *buildah) fromScratch(t testing.TB, tag, context, more string) {
	t.Helper()
	dockerfile := "FROM scratch\nCOPY . /\n" + more
	if err := os.WriteFile(filepath.Join(context, "Dockerfile"), []byte(dockerfile), 0o644); err != nil {
		t.Fatal(err)
	}
	b.run(t, "buildah", "build", "-q", "-t", tag, context)
}

// make runs an image target of the Makefile. name is the variable with the name of
// the image, and its value. The build uses the Go toolchain, modules and build cache
// of this machine, and no network.
func (b *buildah) make(t testing.TB, target, name, arch string) {
	t.Helper()
	var goEnv struct{ GOROOT, GOMODCACHE, GOCACHE string }
	if err := json.Unmarshal([]byte(b.run(t, "go", "env", "-json", "GOROOT", "GOMODCACHE", "GOCACHE")), &goEnv); err != nil {
		t.Fatal(err)
	}
	b.run(t, "make", "-C", programtest.File("."), target, "ENGINE=buildah", name, "PLATFORM=linux/"+arch, "GO_IMAGE=localhost/go",
		"VERSION="+programtest.Version, "COMMIT="+programtest.Commit,
		"IMAGE_FLAGS=--pull-never --build-arg GOPROXY=off"+
			" -v "+goEnv.GOROOT+":/usr/local/go:ro -v "+goEnv.GOMODCACHE+":/modules -v "+goEnv.GOCACHE+":/cache")
}

// container makes a container from an image; root is its file system.
func (b *buildah) container(t testing.TB, tag string) (name, root string) {
	t.Helper()
	name = b.run(t, "buildah", "from", "--pull-never", tag)
	return name, b.run(t, "buildah", "mount", name)
}

// imageSettings is the configuration of an image.
type imageSettings struct {
	Architecture string
	Config       struct {
		User       string
		Entrypoint []string
		Labels     map[string]string
	}
}

// settings reads the configuration of an image.
func (b *buildah) settings(t testing.TB, tag string) imageSettings {
	t.Helper()
	var all struct{ OCIv1 imageSettings }
	if err := json.Unmarshal([]byte(b.run(t, "buildah", "inspect", "--type", "image", tag)), &all); err != nil {
		t.Fatal(err)
	}
	return all.OCIv1
}

// TestImage builds the image with `make image` for both architectures, and a
// function's image from it, and runs those for this machine.
func TestImage(t *testing.T) {
	t.Parallel()
	b := newBuildah(t)
	b.base(t, "localhost/go", "sh", "mkdir")
	for arch, machine := range map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64} {
		tag := "localhost/fwatchdog:" + arch
		b.make(t, "image", "IMAGE="+tag, arch)
		_, root := b.container(t, tag)
		describesItself(t, b.settings(t, tag), arch)
		for _, name := range []string{"fwatchdog", "fwatchdog-classic"} {
			staticProgram(t, filepath.Join(root, name), machine)
		}
		if arch == runtime.GOARCH {
			sameBytes(t, filepath.Join(root, "fwatchdog"))
			runsFromImage(t, root)
		}
	}
	runsFunction(t, b, "localhost/fwatchdog:"+runtime.GOARCH)
}

// TestImageOfWeir builds the image of weir with `make image-weir` and runs it without
// privileges.
func TestImageOfWeir(t *testing.T) {
	t.Parallel()
	b := newBuildah(t)
	b.base(t, "localhost/go", "sh", "mkdir", "cp")
	const tag, zone = "localhost/weir:test", "/usr/share/zoneinfo/America/Vancouver"
	base, baseRoot := b.container(t, "localhost/go")
	copyTree(t, zone, filepath.Join(baseRoot, zone))
	b.run(t, "buildah", "commit", "-q", base, "localhost/go")
	b.make(t, "image-weir", "IMAGE_WEIR="+tag, runtime.GOARCH)
	s := b.settings(t, tag)
	if s.Config.User != "65532:65532" || len(s.Config.Entrypoint) != 1 || s.Config.Entrypoint[0] != "/weir" {
		t.Errorf("%+v", s)
	}
	_, root := b.container(t, tag)
	if _, err := os.Stat(filepath.Join(root, zone)); err != nil {
		t.Errorf("the image has only Go's time zones: %v", err)
	}
	run := func(env ...string) (string, int) {
		cmd := inside(root, "/weir")
		if len(env) == 0 {
			cmd.Args = append(cmd.Args, "-version")
		}
		cmd.Env = env
		cmd.SysProcAttr.Credential = &syscall.Credential{Uid: 65532, Gid: 65532}
		out, _ := cmd.CombinedOutput()
		return string(out), cmd.ProcessState.ExitCode()
	}
	if out, code := run(); code != 0 || !strings.Contains(out, programtest.Version) || !strings.Contains(out, programtest.Commit) {
		t.Errorf("-version: exit code %d, %q", code, out)
	}
	if out, code := run("WEIR_PROVIDER=nomad", "WEIR_LISTEN=8080"); code != 1 || strings.Count(out, "expected") != 2 {
		t.Errorf("bad settings: exit code %d, %q", code, out)
	}
}

func describesItself(t *testing.T, s imageSettings, arch string) {
	t.Helper()
	if s.Architecture != arch || s.Config.User != "12000" || len(s.Config.Entrypoint) != 1 || s.Config.Entrypoint[0] != "/fwatchdog" {
		t.Errorf("image for %s: %+v", arch, s)
	}
	for label, want := range map[string]string{"title": "fwatchdog", "version": programtest.Version, "revision": programtest.Commit, "licenses": "MIT"} {
		if got := s.Config.Labels["org.opencontainers.image."+label]; got != want {
			t.Errorf("label %s is %q, want %q", label, got, want)
		}
	}
}

// staticProgram checks that a program is for machine, stripped and statically linked.
func staticProgram(t *testing.T, path string, machine elf.Machine) {
	t.Helper()
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Logf("%s: %d bytes with %s", filepath.Base(path), info.Size(), runtime.Version())
	if info.Size() > maxSize && buildsAsShipped(t) || info.Mode().Perm() != 0o755 {
		t.Errorf("%s: %d bytes, mode %v; want at most %d, 0755", path, info.Size(), info.Mode(), maxSize)
	}
	f, err := elf.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if f.Machine != machine {
		t.Errorf("%s is for %v, want %v", path, f.Machine, machine)
	}
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC {
			t.Errorf("%s is not static: %v", path, p.Type)
		}
	}
	if f.Section(".symtab") != nil {
		t.Errorf("%s is not stripped", path)
	}
}

// sameBytes checks that another build of the same source gives the same program.
func sameBytes(t *testing.T, path string) {
	t.Helper()
	again := filepath.Join(t.TempDir(), "fwatchdog")
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags", programtest.LinkFlags+" -buildid=", "-o", again, ".")
	cmd.Dir = programtest.File(".")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0", "GOFLAGS=")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	ours, err := os.ReadFile(again)
	if err != nil {
		t.Fatal(err)
	}
	built, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(ours, built) {
		t.Errorf("the program of the image (%d bytes) differs from another build (%d bytes)", len(built), len(ours))
	}
}

// inside is a command with root as its file system and the user of the image.
func inside(root string, args ...string) *exec.Cmd {
	return &exec.Cmd{
		Path: args[0], Args: args, Dir: "/", Env: []string{"PATH=/"}, // without TMPDIR of this machine
		SysProcAttr: &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: 12000, Gid: 12000}},
	}
}

// runsFromImage runs fwatchdog in its image, which contains nothing else.
func runsFromImage(t *testing.T, root string) {
	t.Helper()
	out, err := inside(root, "/fwatchdog", "-version").CombinedOutput()
	if err != nil || !strings.Contains(string(out), programtest.Version) || !strings.Contains(string(out), programtest.Commit) {
		t.Errorf("-version: %v, %q", err, out)
	}
	check := inside(root, "/fwatchdog", "-run-healthcheck")
	check.Env = []string{"port=0"} // at which nothing listens
	out, _ = check.CombinedOutput()
	if code := check.ProcessState.ExitCode(); code != 1 || string(out) != "unable to find lock file.\n" {
		t.Errorf("-run-healthcheck without a lock: exit code %d, %q", code, out)
	}
	w := startCommand(t, inside(root, "/fwatchdog"), "mode=static", "static_path=/", "TMPDIR=/tmp").ready()
	if out, err := inside(root, "/fwatchdog", "-run-healthcheck").CombinedOutput(); err != nil {
		t.Errorf("-run-healthcheck with a lock: %v, %q", err, out)
	}
	w.Signal(sigterm)
	w.wantExit(0)
}

// runsFunction builds the dockerfile template from the image and runs it as a
// container.
func runsFunction(t *testing.T, b *buildah, watchdog string) {
	t.Helper()
	b.base(t, "localhost/base", "sh", "cat")
	b.run(t, "buildah", "build", "-q", "--pull-never", "--format", "docker", "-t", "localhost/function",
		"--build-arg", "WATCHDOG_IMAGE="+watchdog, "--build-arg", "BASE_IMAGE=localhost/base",
		programtest.File("templates/dockerfile/function"))
	name, root := b.container(t, "localhost/function")
	port, metrics := programtest.FreePort(t), programtest.FreePort(t)
	cmd := exec.Command("buildah", "run", "--network", "host",
		"-e", fmt.Sprint("port=", port), "-e", fmt.Sprint("metrics_port=", metrics), "-e", "healthcheck_interval=1ms",
		name, "fwatchdog")
	w := startCommand(t, cmd, append(b.env, fmt.Sprint("port=", port))...).ready()
	wantBody(t, w.do("POST", "/", "hello"), "hello")
	if _, err := os.Stat(filepath.Join(root, "tmp", ".lock")); err != nil {
		t.Errorf("lock file of the image's HEALTHCHECK: %v", err)
	}
	if out, err := inside(root, "/bin/sh", "-c", "[ -e /tmp/.lock ] || exit 1").CombinedOutput(); err != nil {
		t.Errorf("HEALTHCHECK: %v, %q", err, out)
	}
	// buildah does not forward signals.
	signaled := 0
	for _, p := range programtest.Descendants(w.Pid()) {
		if exe, _ := os.Readlink(fmt.Sprintf("/proc/%d/exe", p.Pid)); strings.HasSuffix(exe, "/usr/bin/fwatchdog") {
			syscall.Kill(p.Pid, syscall.SIGTERM)
			signaled++
		}
	}
	if signaled != 1 {
		t.Fatalf("%d processes of the container are fwatchdog, want 1", signaled)
	}
	w.wantExit(0)
}
