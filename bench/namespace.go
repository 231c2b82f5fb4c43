package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
)

// namespaceReport is the output of the role "namespace".
type namespaceReport struct {
	Rows, Measurements [][]string
	Tables             []titledTable
	NotMet             bool
	Error              string
}

// runInNamespace runs a case in a child process with a new network namespace. Without root, that needs
// a new user namespace, which a process with threads cannot enter itself.
func (c benchCase) runInNamespace(ctx context.Context, s settings, r *report) error {
	argv := s.role("namespace", c.name, s.dir, "-fwatchdog", s.fwatchdog, "-weir", s.weir, "-of-watchdog", s.ofWatchdog,
		"-time", s.time.String(), "-rounds", strconv.Itoa(s.rounds))
	if len(s.shapes) > 0 {
		argv = append(argv, "-shapes", s.shapes.String())
	}
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var stdout bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, os.Stderr
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
	if os.Geteuid() != 0 {
		cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
		cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
		cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("no network namespace (%w): run as root, or allow user namespaces", err)
	}
	if err := cmd.Wait(); err != nil {
		return err
	}
	var got namespaceReport
	if err := json.Unmarshal(stdout.Bytes(), &got); err != nil {
		return err
	}
	r.rows, r.measurements = append(r.rows, got.Rows...), append(r.measurements, got.Measurements...)
	r.tables, r.notMet = append(r.tables, got.Tables...), r.notMet || got.NotMet
	if got.Error != "" {
		return errors.New(got.Error)
	}
	return nil
}

// namespaceRole is the child process of runInNamespace. args are a temporary directory and flags.
func namespaceRole(name string, args []string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	r, s := &report{current: name}, parseFlags(args[1:])
	s.self, err = os.Executable()
	if err != nil {
		return err
	}
	s.dir, err = os.MkdirTemp(args[0], "namespace")
	if err != nil {
		return err
	}
	if err = prepareNamespace(ctx); err == nil {
		err = cases[slices.IndexFunc(cases, func(c benchCase) bool { return c.name == name })].run(ctx, s, r)
	}
	result := namespaceReport{Rows: r.rows, Measurements: r.measurements, Tables: r.tables, NotMet: r.notMet}
	if err != nil {
		result.Error = err.Error()
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

func prepareNamespace(ctx context.Context) error {
	if out, err := exec.CommandContext(ctx, "ip", "link", "set", "lo", "up").CombinedOutput(); err != nil {
		return fmt.Errorf("ip link set lo up: %w: %s", err, out)
	}
	// Go has raised the limit of open files, but its children only inherit one that is set explicitly.
	var files syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files); err != nil {
		return err
	}
	return errors.Join(syscall.Setrlimit(syscall.RLIMIT_NOFILE, &files), os.WriteFile("/proc/sys/net/ipv4/tcp_tw_reuse", []byte("1"), 0))
}

// inPod returns a case that has a pod. It must run in a network namespace of its own.
func inPod(run func(context.Context, settings, *pod, *report) error) func(context.Context, settings, *report) error {
	return func(ctx context.Context, s settings, r *report) error {
		p, err := newPod(ctx)
		if err != nil {
			return err
		}
		defer p.stop()
		return run(ctx, s, p, r)
	}
}

// Addresses of the two ends of the veth pair.
const (
	nodeIP = "192.0.2.1"
	podIP  = "192.0.2.2"
)

// pod is a second network namespace, connected to that of this process by a veth pair. Like
// a real pod, it contains only the server's end of each connection.
type pod struct {
	pause *exec.Cmd // keeps the namespace alive
}

func newPod(ctx context.Context) (*pod, error) {
	p := &pod{exec.Command("sleep", "infinity")}
	p.pause.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Setpgid: true}
	if err := p.pause.Start(); err != nil {
		return nil, fmt.Errorf("network namespace of the pod: %w", err)
	}
	for _, argv := range [][]string{
		{"ip", "link", "add", "node", "type", "veth", "peer", "name", "eth0", "netns", strconv.Itoa(p.pause.Process.Pid)},
		{"ip", "address", "add", nodeIP + "/30", "dev", "node"},
		{"ip", "link", "set", "node", "up"},
		p.command("ip", "address", "add", podIP+"/30", "dev", "eth0"),
		p.command("ip", "link", "set", "eth0", "up"),
		p.command("ip", "link", "set", "lo", "up"),
	} {
		if out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput(); err != nil {
			p.stop()
			return nil, fmt.Errorf("%v: %w: %s", argv, err, out)
		}
	}
	// The clients have only one address. With TIME_WAIT, they would run out of ports in a second.
	if err := os.WriteFile("/proc/sys/net/ipv4/tcp_max_tw_buckets", []byte("0"), 0); err != nil {
		p.stop()
		return nil, err
	}
	return p, nil
}

// command returns the command line that runs argv in the pod. nsenter does not fork, so the
// process id is that of the program.
func (p *pod) command(argv ...string) []string {
	return append([]string{"nsenter", fmt.Sprintf("--net=/proc/%d/ns/net", p.pause.Process.Pid)}, argv...)
}

func (p *pod) stop() {
	_ = p.pause.Process.Kill()
	_ = p.pause.Wait()
}
