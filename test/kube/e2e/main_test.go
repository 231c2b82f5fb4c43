package e2e

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// Environment variables that select the cluster. README.md documents them, too.
const (
	envNode       = "E2E"            // 1: start a node on this machine; DIR:NETNS: use a running one
	envWorkers    = "E2E_WORKERS"    // number of further nodes that E2E=1 starts
	envBin        = "E2E_BIN"        // directory with cluster and kube/; default: bin/ of the checkout
	envLong       = "E2E_LONG"       // 1: run the long loops
	envSeed       = "E2E_SEED"       // seed of TestLedger's random moments
	envReport     = "E2E_REPORT"     // file for the table of measurements
	envLogs       = "E2E_LOGS"       // directory for the logs of failed tests
	envKubeconfig = "E2E_KUBECONFIG" // use another cluster
	envCluster    = "E2E_CLUSTER"    // name of that cluster, to prevent mistakes
	envImages     = "E2E_IMAGES"     // prefix of that cluster's images, such as registry.example/e2e/
	envInside     = "E2E_INSIDE"     // set by the tests themselves inside the node's network
)

func TestMain(m *testing.M) {
	code, err := run(m)
	if err != nil {
		fmt.Fprintln(os.Stderr, "e2e:", err)
		code = 1
	}
	os.Exit(code)
}

func run(m *testing.M) (int, error) {
	switch {
	case os.Getenv(envInside) != "":
		dir, _, _ := strings.Cut(os.Getenv(envInside), ":")
		return runOnCluster(m, &cluster{dir: dir, kubeconfig: filepath.Join(dir, "admin.kubeconfig"), images: "weir/"})
	case os.Getenv(envKubeconfig) != "":
		return runOnCluster(m, &cluster{kubeconfig: os.Getenv(envKubeconfig), images: os.Getenv(envImages)})
	case os.Getenv(envNode) != "":
		return runOnNewNode()
	}
	return m.Run(), nil // all tests are skipped
}

// runOnCluster runs the tests on an existing cluster.
func runOnCluster(m *testing.M, c *cluster) (int, error) {
	if err := c.connect(); err != nil {
		return 1, err
	}
	testCluster = c
	code := m.Run()
	c.remove()
	return code, measured.print()
}

// runOnNewNode starts a node and runs this test binary again in the node's
// network namespace, because a process with several threads cannot change its
// own.
func runOnNewNode() (code int, err error) {
	if os.Geteuid() != 0 {
		return 1, fmt.Errorf("a node needs root, but the uid is %d: use sudo, or select a cluster with %s", os.Geteuid(), envKubeconfig)
	}
	n := &node{}
	if dir, netns, ok := strings.Cut(os.Getenv(envNode), ":"); ok {
		n.dir, n.netns = dir, netns
	} else {
		if err := n.up(); err != nil {
			return 1, err
		}
		defer func() { err = errors.Join(err, n.down(code == 0)) }()
	}
	if err := n.provide(); err != nil {
		return 1, err
	}
	if _, err := program("traefik/bin/traefik"); err == nil {
		_, _ = gatewayCRDs() // the node's network has no module proxy; the test that needs them reports a failure
	}
	cmd := exec.Command("nsenter", append([]string{"--net=/run/netns/" + n.netns, os.Args[0]}, os.Args[1:]...)...)
	cmd.Env = append(os.Environ(), envInside+"="+n.dir+":"+n.netns)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	// Ctrl-C also reaches the tests; this process must stay to stop the node.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGTERM)
	if err := cmd.Run(); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			return 1, err
		}
		return max(1, exit.ExitCode()), nil
	}
	return 0, nil
}

// A node is a running `cluster up`, which exits when its standard input is
// closed.
type node struct {
	dir, netns string
	cmd        *exec.Cmd
	stdin      io.Closer
}

func (n *node) up() error {
	kube, err := program("kubectl")
	if err != nil {
		return err
	}
	tool, err := program("cluster")
	if err != nil {
		return err
	}
	if n.dir, err = os.MkdirTemp("", "weir-e2e-"); err != nil {
		return err
	}
	n.netns = fmt.Sprintf("weir-e2e-%d", os.Getpid())
	n.cmd = exec.Command(tool, "up", "-dir", n.dir, "-bin", filepath.Dir(kube), "-netns", n.netns)
	if workers := os.Getenv(envWorkers); workers != "" {
		n.cmd.Args = append(n.cmd.Args, "-workers", workers)
	}
	n.cmd.Stderr = os.Stderr
	n.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C must not reach it
	if n.stdin, err = n.cmd.StdinPipe(); err != nil {
		return err
	}
	stdout, err := n.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	begin := time.Now()
	if err := n.cmd.Start(); err != nil {
		return err
	}
	if line, err := bufio.NewReader(stdout).ReadString('\n'); !strings.HasPrefix(line, "ready ") {
		return errors.Join(fmt.Errorf("cluster up printed %q: %w", line, cmp.Or(err, errors.New("want ready"))), n.down(false))
	}
	fmt.Printf("node is up after %.1f s\n", time.Since(begin).Seconds())
	return nil
}

// down stops the node. The node's logs stay if a test failed.
func (n *node) down(clean bool) error {
	err := errors.Join(n.stdin.Close(), n.cmd.Wait())
	if clean {
		return errors.Join(err, os.RemoveAll(n.dir))
	}
	fmt.Printf("logs of the node: %s\n", n.dir)
	return err
}

// program finds a program that `make e2e-deps` installed.
func program(name string) (string, error) {
	bin := cmp.Or(os.Getenv(envBin), filepath.Join(root, "bin"))
	for _, path := range []string{filepath.Join(bin, name), filepath.Join(bin, "kube", name)} {
		if path, err := filepath.Abs(path); err == nil {
			if _, err := os.Stat(path); err == nil {
				return path, nil
			}
		}
	}
	return "", fmt.Errorf("no %s in %s or its kube/: run make e2e-deps, or set the directory with %s", name, bin, envBin)
}

const root = "../../.."

// programsDir is the directory in that of the node with the programs built from this checkout.
const programsDir = "programs"

// provide builds the images from this checkout and imports them into the node.
// Every directory in functions/ is a program NAME: the image weir/NAME:e2e runs it
// behind fwatchdog, and weir/NAME-plain:e2e without.
func (n *node) provide() error {
	out := filepath.Join(n.dir, programsDir)
	directories, err := filepath.Glob("functions/*/main.go")
	if err != nil {
		return err
	}
	begin := time.Now()
	file := func(name string) string { return filepath.Join(out, name) + "=/" + name }
	if err := errors.Join(build(out, "fwatchdog", "."), build(out, "weir", "./cmd/weir"), build(out, "nats-server", "github.com/nats-io/nats-server/v2"),
		build(out, "hello", "./testdata/functions/hello"), build(out, "slow", "./testdata/functions/slow")); err != nil {
		return err
	}
	const passwd = "../../../release/passwd=/etc/passwd"
	if err := errors.Join(
		n.image("weir/weir:"+imageTag, "-user", "65532:65532", file("weir"), passwd), n.image("weir/nats:"+imageTag, "-user", "12000", file("nats-server")),
		// The default image of the first chart.
		n.image("weir/weir:0.1.0", "-user", "65532:65532", file("weir"), passwd),
		// As named in README.md, the chart and deploy/.
		n.image("ghcr.io/weir-run/weir:0.1.0", "-user", "65532:65532", file("weir"), passwd), n.image("ghcr.io/weir-run/fwatchdog:0.1.0", "-user", "12000", file("fwatchdog")),
		n.image("ghcr.io/weir-run/hello:0.1.0", "-user", "12000", "-env", "mode=http", "-env", "fprocess=/hello", "-env", "PORT=3000",
			"-env", "upstream_url=http://127.0.0.1:3000", file("fwatchdog"), file("hello"), file("slow")),
	); err != nil {
		return err
	}
	for _, f := range directories {
		name := filepath.Base(filepath.Dir(f))
		if err := build(out, name, "./test/kube/e2e/functions/"+name); err != nil {
			return err
		}
		if err := errors.Join(
			n.image("weir/"+name+":"+imageTag, "-user", "12000", "-entrypoint", "/fwatchdog", "-env", "mode=http", "-env", "fprocess=/"+name,
				"-env", "upstream_url=http://127.0.0.1:3000", file("fwatchdog"), file(name)),
			n.image("weir/"+name+"-plain:"+imageTag, "-user", "12000", "-env", "LISTEN=:8080", file(name)),
		); err != nil {
			return err
		}
	}
	// Like the images of OpenFaaS's templates, which have USER app.
	if err := n.image("weir/echo-named-user:"+imageTag, "-user", "app", "-entrypoint", "/fwatchdog", "-env", "mode=http", "-env", "fprocess=/echo",
		"-env", "upstream_url=http://127.0.0.1:3000", file("fwatchdog"), file("echo"), "testdata/passwd=/etc/passwd"); err != nil {
		return err
	}
	fmt.Printf("programs built and images imported after %.1f s\n", time.Since(begin).Seconds())
	return nil
}

func build(out, name, pkg string) error {
	cmd := exec.Command("go", "build", "-trimpath", "-buildvcs=false", "-ldflags", "-s -w -X main.version=e2e", "-o", filepath.Join(out, name), pkg)
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0")
	if text, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, text)
	}
	return nil
}

func (n *node) image(name string, args ...string) error {
	tool, err := program("cluster")
	if err != nil {
		return err
	}
	args = append([]string{"image", "-dir", n.dir, "-name", name}, args...)
	if text, err := exec.Command(tool, args...).CombinedOutput(); err != nil {
		return fmt.Errorf("image %s: %w: %s", name, err, text)
	}
	return nil
}
