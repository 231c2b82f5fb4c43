// Package local runs functions as processes on this machine. A stack file of faas-cli defines them.
// Each replica is a fwatchdog with its own ports. It stops when weir ends, even if weir is killed.
//
// This package keeps the table of functions and their replicas, and applies reloads. Four others do the rest, and know nothing of it:
//
//	program  what a function's process is             reload.go
//	child    runs one process, and sends events       replica.go, events.go
//	restart  when to start again, or to fall back     exit.go, fallback.go
//	room     when a replica may start or wake         makeroom.go
//
// All functions start with zero replicas. The autoscaler then starts those that need at least one. A replica is active until weir
// retires it; it may then linger before it gets its signal (stoporder.go). One lock protects the table. Exported methods take it,
// and the caller of any other holds it, unless its comment says otherwise.
package local

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/host/proctable"
	"github.com/weir-run/weir/internal/local/child"
	"github.com/weir-run/weir/internal/local/program"
	"github.com/weir-run/weir/internal/local/restart"
	"github.com/weir-run/weir/internal/local/room"
	"github.com/weir-run/weir/internal/local/stack"
	"github.com/weir-run/weir/internal/scale/autoscaler"
	"github.com/weir-run/weir/internal/scale/fleet"
)

// DefaultMaxReplicas is the default of Config.MaxReplicas.
const DefaultMaxReplicas = 64

// Config has the settings of a Provider.
type Config struct {
	// Stack is the path of the stack file. Its directory is the default working directory of the replicas.
	Stack string
	// Load, if it is set, returns the functions in place of the stack file. New and Reload call it.
	// Stack then only appears in messages.
	Load func() (*stack.File, error)
	// Command is nil except for weir run.
	Command *program.RunCommand
	// Brief, if it is set, gets the Events. Output then has only the handlers' lines and fwatchdog's failures.
	Brief func(function.Ref, function.Event)
	// Namespace is the default namespace.
	Namespace string
	// Fwatchdog is the path of fwatchdog.
	Fwatchdog string
	// Environ is weir's environment. Replicas get PATH, HOME, LANG and TZ from it, and the stack file
	// its variables.
	Environ []string
	// GatewayURL returns the URL at which handlers reach weir. It is called when a replica starts, and may be nil.
	GatewayURL func() string
	// TempDir is the default TMPDIR of a stack file's handlers, and contains weir's directory for the
	// fwatchdogs. The default is /tmp.
	TempDir string
	// CacheDir is where the sizes of the programs outlast a restart, and the links to secrets a cleaning of TempDir.
	// It may be empty.
	CacheDir string
	// MaxReplicas limits the replicas of all functions that are awake. The default is DefaultMaxReplicas.
	// During an update there may be one more for each function.
	MaxReplicas int
	// Uses is autoscaler.Autoscaler.Usages. If it is nil, there are no requests.
	Uses func() map[function.Ref]autoscaler.Usage
	// HoldTime is the default of weir/hold-timeout.
	HoldTime time.Duration

	Log *slog.Logger
	// Output receives the output of the replicas, with the name of the replica before each line. If
	// it is nil, the output is dropped.
	Output io.Writer
}

// Provider runs the replicas. It is safe for concurrent use.
type Provider struct {
	cfg        Config
	id         string        // random, different after each start of weir
	serial     atomic.Uint64 // for IDs and versions
	machine    *child.Machine
	goroutines sync.WaitGroup
	done       chan struct{} // closed when the context of Run ends
	// orphansEnded is closed when Run no longer waits for the processes of a killed weir.
	orphansEnded chan struct{}

	reloading sync.Mutex // held during Reload

	mu          sync.Mutex
	functions   map[function.Ref]*workload
	replicas    map[*room.Replica]*replica
	first       *program.Stack // that of New, whose messages Run logs
	fleet       *fleet.Fleet   // nil before Run
	room        *room.Scheduler
	stackStatus function.StackStatus
	// started are the replicas that have a process. changed wakes those that wait to start one.
	started []*replica
	changed sync.Cond
	running bool // true from the start of Run until its context ends
	// signalBy is the argument of SignalBy, or zero.
	signalBy time.Time
	// retired are the replicas that linger or are stopping, including those of removed functions.
	retired       []*replica
	collectsStops bool // true during batchStops
	pollsCalls    bool // a timer of drainCalls runs

	minTrialPatience time.Duration // tests shorten it
}

// New reads the stack file. The error lists all mistakes with file and line.
func New(cfg Config) (*Provider, error) {
	if cfg.MaxReplicas <= 0 {
		cfg.MaxReplicas = DefaultMaxReplicas
	}
	if cfg.TempDir == "" {
		cfg.TempDir = "/tmp"
	}
	if dir, err := filepath.Abs(cfg.TempDir); err == nil && !filepath.IsAbs(cfg.TempDir) { // replicas have other working directories
		cfg.TempDir = dir
	}
	if cfg.Output == nil {
		cfg.Output = io.Discard
	}
	if cfg.Uses == nil {
		cfg.Uses = func() map[function.Ref]autoscaler.Usage { return nil }
	}
	if cfg.Load == nil {
		cfg.Load = (&stack.Reader{Path: stack.AnchorPath(cfg.Stack), Options: stack.Options{LookupEnv: cfg.lookupEnv}}).Read
	}
	s, err := program.Load(cfg.Load, cfg.Namespace)
	if err != nil {
		return nil, err
	}
	fwatchdog, err := filepath.Abs(cfg.Fwatchdog)
	if err != nil || cfg.Fwatchdog == "" {
		return nil, errors.Join(errors.New("the path of fwatchdog is not set"), err)
	}
	random := make([]byte, 4)
	_, _ = rand.Read(random) // never fails
	p := &Provider{
		cfg:              cfg,
		id:               hex.EncodeToString(random),
		done:             make(chan struct{}),
		orphansEnded:     make(chan struct{}),
		functions:        map[function.Ref]*workload{},
		replicas:         map[*room.Replica]*replica{},
		first:            s,
		stackStatus:      function.StackStatus{Unbuilt: s.Unbuilt},
		minTrialPatience: restart.MinPatience,
	}
	p.changed.L = &p.mu
	p.machine = child.NewMachine(child.Config{
		Host:      program.Host{Environ: cfg.Environ, TempDir: cfg.TempDir, GatewayURL: cfg.GatewayURL, Command: cfg.Command},
		Fwatchdog: fwatchdog, CacheDir: cfg.CacheDir, Output: cfg.Output, Brief: cfg.Brief != nil, Log: cfg.Log,
	})
	p.room = room.New(room.Config{MaxReplicas: cfg.MaxReplicas, HoldTime: cfg.HoldTime, CacheDir: cfg.CacheDir, Stack: cfg.Stack, Event: p.Event, Log: cfg.Log})
	for _, d := range s.Functions {
		p.addWorkload(program.NewVersion(d))
	}
	return p, nil
}

func (p *Provider) addWorkload(d *program.Version) *workload {
	if port := p.cfg.Command.FixedPort(); port != 0 {
		*d.Port = program.ServerPort{Fixed: port}
	}
	w := &workload{provider: p, def: d, created: time.Now(), room: p.room.Add(d.Definition)}
	w.bumpVersion()
	p.functions[d.Ref] = w
	return w
}

// Run adds all functions to f, and runs their replicas until ctx ends. Then it stops the replicas
// and waits for them. It returns an error if it cannot create a temporary directory.
func (p *Provider) Run(ctx context.Context, f *fleet.Fleet) error {
	if ctx.Err() != nil {
		close(p.orphansEnded)
		return nil
	}
	err := p.machine.Open(f, p.first.Functions, ctx.Done())
	close(p.orphansEnded)
	if err != nil {
		return err
	}
	defer p.machine.Close()
	p.mu.Lock()
	p.fleet, p.room.Fleet = f, f
	p.running, p.room.Running = true, true
	p.logMessages(p.first)
	for _, w := range p.functions {
		p.reportInvalidSettings(w)
		w.publish()
	}
	p.mu.Unlock()
	f.MarkSynced()
	var background sync.WaitGroup
	ended := make(chan struct{})
	background.Go(func() { p.makeRoom(ended) })
	background.Go(func() { p.room.SaveSizes(ended) })

	<-ctx.Done()
	p.mu.Lock()
	p.running, p.room.Running = false, false
	close(p.done)
	for _, r := range p.retired {
		if r.stopping {
			p.sendStop(r) // the occasion has changed
		}
	}
	p.batchStops(func() {
		for _, w := range p.functions {
			w.retireAll()
		}
	})
	p.mu.Unlock()
	p.goroutines.Wait()
	close(ended)
	background.Wait()
	return nil
}

// SignalBy says that weir's container stops, so that servers need their signal by this time. Call it before the context of Run ends.
func (p *Provider) SignalBy(deadline time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.signalBy = deadline
}

// AnyServerRuns reports whether a server has started, and so may have data to save.
func (p *Provider) AnyServerRuns() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.ContainsFunc(p.started, func(r *replica) bool { return r.def.Server && (r.run.startTime > 0 || r.isStarted()) })
}

// ForceStop makes replicas that are stopping, now or later, kill their programs after a moment. Call it at most once.
func (p *Provider) ForceStop() { p.machine.ForceStop() }

// IsLeader implements autoscaler.Provider. There are no other instances.
func (p *Provider) IsLeader() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.running
}

// Peers implements autoscaler.Provider.
func (p *Provider) Peers() []string { return nil }

// Event logs warnings. The autoscaler logs the others itself.
func (p *Provider) Event(ref function.Ref, e function.Event) {
	if p.cfg.Brief != nil {
		p.cfg.Brief(ref, e)
	}
	level := slog.LevelDebug
	if e.Warning {
		level = slog.LevelWarn
	}
	p.cfg.Log.Log(context.Background(), level, e.Message, "function", ref.String(), "event", e.Reason)
}

// warn needs no lock.
func (p *Provider) warn(ref function.Ref, reason, message string) {
	p.Event(ref, function.Event{Warning: true, Reason: reason, Message: message})
}

func (p *Provider) findWorkload(ref function.Ref) (*workload, error) {
	w := p.functions[ref]
	if w == nil {
		return nil, fmt.Errorf("%s: %w in %s", ref, function.ErrNotFound, p.cfg.Stack)
	}
	return w, nil
}

// Wake implements dispatch.Provider.
func (p *Provider) Wake(_ context.Context, ref function.Ref, replicas int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, err := p.findWorkload(ref)
	switch {
	case err != nil:
		return err
	case replicas < 1:
		return fmt.Errorf("wake %s to %d replicas: expected at least 1", ref, replicas)
	case w.def.Addr == "" && w.want > 0:
		w.wakeHandlers()
		return nil
	}
	return p.scale(w, replicas)
}

// Scale implements api.Scaler. It starts no more replicas than the function's maximum and
// MaxReplicas allow. If no more can start, the error is function.ErrNoCapacity.
func (p *Provider) Scale(_ context.Context, ref function.Ref, replicas int, version string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, err := p.findWorkload(ref)
	switch {
	case err != nil:
		return err
	case replicas < 0 || replicas > math.MaxInt32:
		return fmt.Errorf("scale %s to %d replicas: expected 0 to %d", ref, replicas, math.MaxInt32)
	case version != "" && version != w.versionText():
		return fmt.Errorf("%s: %w", ref, function.ErrConflict)
	}
	return p.scale(w, replicas)
}

func (p *Provider) scale(w *workload, n int) error {
	ref := w.def.Ref
	switch {
	case w.def.Addr != "":
		return fmt.Errorf("%s runs elsewhere, at %s: %w", ref, w.def.Addr, function.ErrNotScalable)
	case !p.running:
		return fmt.Errorf("%s: %w: it is not running", ref, function.ErrUnavailable)
	}
	if limit := w.maxReplicas(); n > limit {
		p.warn(ref, "MaxReached", fmt.Sprintf("%d replicas requested, the maximum is %d", n, limit))
		n = limit
	}
	p.describeForRoom()
	if limit, awake := p.room.ReplicaQuota(w.room); n > limit && n > w.want {
		message := fmt.Sprintf("%d replicas requested, but all functions together may have %d, and have %d already", n, p.cfg.MaxReplicas, awake)
		if limit <= w.want {
			return fmt.Errorf("%s: %w: %s", ref, function.ErrNoCapacity, message)
		}
		p.warn(ref, "MachineFull", message)
		n = limit
	}
	if n != w.want || !w.scaled {
		w.scaled = true
		w.resize(n)
	}
	return nil
}

// ProtectPods sets the load of each replica by name. The replicas with the lowest load are stopped
// first.
func (p *Provider) ProtectPods(_ context.Context, ref function.Ref, busy map[string]int) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, err := p.findWorkload(ref)
	if err != nil {
		return err
	}
	w.load = maps.Clone(busy)
	return nil
}

// nextProcessUID needs no lock.
func (p *Provider) nextProcessUID() string {
	return p.id + "-" + strconv.FormatUint(p.serial.Add(1), 10)
}

// lookupEnv returns a variable of weir's environment.
func (cfg Config) lookupEnv(name string) (string, bool) {
	value, found := settings.ParseEnviron(cfg.Environ)[name]
	return value, found
}

// logMessages logs the warnings and notes of a stack file.
func (p *Provider) logMessages(s *program.Stack) {
	for _, warning := range s.Warnings {
		p.cfg.Log.Warn(warning)
	}
	for _, note := range s.Notes {
		p.cfg.Log.Info("stack file: "+note, "file", p.cfg.Stack)
	}
}

// CountRunnable is proctable.CountRunnable for the fwatchdogs of a function.
func (p *Provider) CountRunnable(ref function.Ref) (threads, handlers int) {
	var watchdogs []int
	p.mu.Lock()
	for _, r := range p.started {
		if r.def.Ref == ref && r.run.pid != 0 {
			watchdogs = append(watchdogs, r.run.pid)
		}
	}
	p.mu.Unlock()
	for _, pid := range watchdogs {
		runnable, children := proctable.CountRunnable(pid)
		threads += runnable
		handlers += children
	}
	return threads, handlers
}
