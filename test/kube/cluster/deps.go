package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// programPath is the PATH of the node's programs. The user's PATH often has no
// sbin.
const programPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

type requirement struct{ path, pkg string }

// requirements lists the programs that the node runs and their Debian packages. The
// packages' services are not started: the node starts the programs itself.
var requirements = []requirement{
	{"containerd", "containerd"},
	{"ctr", "containerd"},
	{"containerd-shim-runc-v2", "containerd"},
	{"runc", "runc"},
	{"/usr/lib/cni/ptp", "containernetworking-plugins"},
	{"/usr/lib/cni/host-local", "containernetworking-plugins"},
	{"nft", "nftables"},
	{"etcd", "etcd-server"},
	{"ip", "iproute2"},
	{"mount", "mount"},
	{"nsenter", "util-linux"},
	{"curl", "curl"}, // runs in a pod
}

// servers lists the programs from which, or with which, tests make images. The node does not need them.
var servers = []requirement{
	{"buildah", "buildah"},
	{"nginx", "nginx"},
	{"redis-server", "redis-server"},
	{"pg_ctlcluster", "postgresql"}, // the path of postgres has its version
	{"/usr/bin/python3", "python3"}, // with SQLite
}

// missing lists the packages whose programs are not installed.
func missing(needed []requirement) []string {
	var pkgs []string
	for _, n := range needed {
		if !slices.Contains(pkgs, n.pkg) && !slices.ContainsFunc(filepath.SplitList(programPath), n.in) {
			pkgs = append(pkgs, n.pkg)
		}
	}
	return pkgs
}

func (n requirement) in(dir string) bool {
	path := n.path
	if !filepath.IsAbs(path) {
		path = filepath.Join(dir, path)
	}
	_, err := exec.LookPath(path)
	return err == nil
}

func depsCommand(ctx context.Context, args []string) error {
	flags := flag.NewFlagSet("deps", flag.ContinueOnError)
	withServers := flags.Bool("servers", false, "")
	if err := parse(flags, args); err != nil {
		return err
	}
	needed := requirements
	if *withServers {
		needed = slices.Concat(requirements, servers)
	}
	pkgs := missing(needed)
	if len(pkgs) == 0 {
		fmt.Println("all packages are installed")
		return nil
	}
	list := strings.Join(pkgs, " ")
	fmt.Println("missing:", list)
	if os.Geteuid() != 0 {
		return fmt.Errorf("installing packages needs root: sudo apt-get install --no-install-recommends %s", list)
	}
	if _, err := exec.LookPath("apt-get"); err != nil {
		return fmt.Errorf("this machine has no apt-get: install the programs of the Debian packages %s in another way", list)
	}
	if err := apt(ctx, "update", "-qq"); err != nil {
		return err
	}
	// With systemd, only this file keeps packages from starting their services. An existing one stays.
	const policy = "/usr/sbin/policy-rc.d"
	if _, err := os.Lstat(policy); errors.Is(err, fs.ErrNotExist) {
		if err := os.WriteFile(policy, []byte("#!/bin/sh\nexit 101\n"), 0o755); err != nil {
			return err
		}
		defer os.Remove(policy)
	}
	// A new package enables its units for the next boot unless a preset forbids it.
	const preset = "/run/systemd/system-preset/00-weir-tests.preset"
	if err := os.MkdirAll(filepath.Dir(preset), 0o755); err != nil {
		return err
	}
	if err := os.WriteFile(preset, []byte("disable *\n"), 0o644); err != nil {
		return err
	}
	defer os.Remove(preset)
	if err := apt(ctx, append([]string{"install", "-y", "-qq", "--no-install-recommends"}, pkgs...)...); err != nil {
		return err
	}
	if pkgs := missing(needed); len(pkgs) > 0 {
		return fmt.Errorf("apt-get has installed the packages, but programs of %s are missing in %s", strings.Join(pkgs, " "), programPath)
	}
	return nil
}

func apt(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, "apt-get", args...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive", "RUNLEVEL=1") // starts no services
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("apt-get %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}
