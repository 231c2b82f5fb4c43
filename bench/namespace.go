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
	"strconv"
	"syscall"
	"time"
)

// podCases are the cases that run in network namespaces of their own.
var podCases = map[string]func(context.Context, settings, *pod, *report) error{
	"idle":        sidecarIdle,
	"connections": sidecarConnections,
	"throughput":  sidecarThroughput,
}

// podReport is the output of the role "pod".
type podReport struct {
	Rows, Measurements [][]string
	NotMet             bool
}

// inPod returns a case that runs one of podCases in a child process with a new network namespace.
// Without root, that needs a new user namespace, which a process with threads cannot enter itself.
func inPod(name string) func(context.Context, settings, *report) error {
	return func(ctx context.Context, s settings, r *report) error {
		argv := s.role("pod", name, r.current, s.fwatchdog, s.time.String(), strconv.Itoa(s.rounds))
		cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
		var stdout, stderr bytes.Buffer
		cmd.Stdout, cmd.Stderr = &stdout, &stderr
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET}
		if os.Geteuid() != 0 {
			cmd.SysProcAttr.Cloneflags |= syscall.CLONE_NEWUSER
			cmd.SysProcAttr.UidMappings = []syscall.SysProcIDMap{{HostID: os.Geteuid(), Size: 1}}
			cmd.SysProcAttr.GidMappings = []syscall.SysProcIDMap{{HostID: os.Getegid(), Size: 1}}
		}
		if err := cmd.Start(); err != nil {
			r.note("skipped: a network namespace needs root or user namespaces", err.Error())
			return nil
		}
		if err := cmd.Wait(); err != nil {
			return fmt.Errorf("%s\n%w", bytes.TrimSpace(stderr.Bytes()), err)
		}
		var got podReport
		if err := json.Unmarshal(stdout.Bytes(), &got); err != nil {
			return err
		}
		r.rows, r.measurements = append(r.rows, got.Rows...), append(r.measurements, got.Measurements...)
		r.notMet = r.notMet || got.NotMet
		return nil
	}
}

// podRole is the child process of inPod.
func podRole(name string, args []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	r, s := &report{current: args[0]}, settings{fwatchdog: args[1]}
	var errs [3]error
	s.self, errs[0] = os.Executable()
	s.time, errs[1] = time.ParseDuration(args[2])
	s.rounds, errs[2] = strconv.Atoi(args[3])
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	p, err := newPod(ctx)
	if err != nil {
		return err
	}
	defer p.stop()
	if err := podCases[name](ctx, s, p, r); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(podReport{r.rows, r.measurements, r.notMet})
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
