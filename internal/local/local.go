// Package local runs functions as processes on this machine. A stack file of faas-cli defines them.
// Each replica is a fwatchdog with its own ports. It stops when weir ends, even if weir is killed.
//
// All functions start with zero replicas. The autoscaler then starts those that need at least one.
// Labels and annotations of OpenFaaS and SlimFaas work too, but the defaults are those of weir.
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
	Command *RunCommand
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
	cfg       Config
	id        string // random, different after each start of weir
	fwatchdog string
	serial    atomic.Uint64 // for IDs and versions
	replicas  sync.WaitGroup
	done      chan struct{} // closed when the context of Run ends
	forceStop chan struct{} // closed by ForceStop
	// orphansEnded is closed when Run no longer waits for the processes of a killed weir.
	orphansEnded chan struct{}

	minTrialPatience, maxWatchdogSilence time.Duration // tests shorten them

	tempDir        instanceDir  // has the temporary directories of the fwatchdogs
	secretsDir     *instanceDir // has the links to the secrets; nil without Config.CacheDir
	secretsWarning sync.Once    // says that secretsDir cannot be written

	reloading sync.Mutex // held during Reload

	mu          sync.Mutex
	functions   map[function.Ref]*workload
	first       *stackDefinitions // those of New, whose messages Run logs
	fleet       *fleet.Fleet      // nil before Run
	scheduler   *scheduler
	sizes       *peakMemoryCache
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
	s, err := cfg.load()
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
		cfg: cfg, id: hex.EncodeToString(random), fwatchdog: fwatchdog,
		functions: map[function.Ref]*workload{}, first: s, stackStatus: function.StackStatus{Unbuilt: s.unbuilt},
		done: make(chan struct{}), forceStop: make(chan struct{}), orphansEnded: make(chan struct{}),
		minTrialPatience: minTrialPatience, maxWatchdogSilence: maxWatchdogSilence,
	}
	p.cfg.Uses = func() map[function.Ref]autoscaler.Usage { return p.usageWithPendingStops(cfg.Uses()) }
	p.tempDir.parent, p.secretsDir = cfg.TempDir, newSecretsDir(cfg.CacheDir)
	p.changed.L = &p.mu
	p.scheduler, p.sizes = newScheduler(p), openPeakMemoryCache(cfg.CacheDir, cfg.Stack)
	for _, d := range s.functions {
		p.addWorkload(d)
	}
	return p, nil
}

func (p *Provider) addWorkload(d *functionDefinition) *workload {
	if port := p.cfg.Command.serverPort(); port != 0 {
		*d.port = serverPort{fixed: port}
	}
	w := &workload{provider: p, def: d, created: time.Now()}
	w.memory.sizeKey = d.peakMemoryCacheKey()
	w.memory.peak = p.sizes.peaks[w.memory.sizeKey]
	w.bumpVersion()
	p.functions[d.ref] = w
	return w
}

// Run adds all functions to f, and runs their replicas until ctx ends. Then it stops the replicas
// and waits for them. It returns an error if it cannot create a temporary directory.
func (p *Provider) Run(ctx context.Context, f *fleet.Fleet) error {
	if ctx.Err() != nil {
		close(p.orphansEnded)
		return nil
	}
	p.removeStaleDirectories(p.cfg.TempDir, ctx.Done())
	close(p.orphansEnded)
	closeInheritedOnExec()
	if err := p.tempDir.create(); err != nil {
		return err
	}
	defer p.tempDir.close()
	if p.secretsDir != nil {
		p.removeStaleDirectories(p.secretsDir.parent, ctx.Done())
		defer p.secretsDir.close()
	}
	p.mu.Lock()
	p.fleet, p.running = f, true
	p.logMessages(p.first)
	for _, w := range p.functions {
		p.reportInvalidSettings(w)
		w.publish()
	}
	p.mu.Unlock()
	f.MarkSynced()
	var background sync.WaitGroup
	ended := make(chan struct{})
	background.Go(func() { p.scheduler.run(ended) })
	background.Go(func() { p.sizes.run(p.cfg.Log, ended) })

	<-ctx.Done()
	p.mu.Lock()
	p.running = false
	close(p.done)
	p.batchStops(func() {
		for _, w := range p.functions {
			for len(w.active) > 0 {
				w.stop(w.active[0])
			}
		}
	})
	p.mu.Unlock()
	p.replicas.Wait()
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
	return slices.ContainsFunc(p.started, func(r *replica) bool { return r.def.server && (r.startTime > 0 || r.workload.isStarted(r)) })
}

// ForceStop makes replicas that are stopping, now or later, kill their programs after a moment. Call it at most once.
func (p *Provider) ForceStop() { close(p.forceStop) }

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

// findWorkload returns a function. The caller holds mu.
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
	case w.def.addr == "" && w.want > 0:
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
	ref := w.def.ref
	switch {
	case w.def.addr != "":
		return fmt.Errorf("%s runs elsewhere, at %s: %w", ref, w.def.addr, function.ErrNotScalable)
	case !p.running:
		return fmt.Errorf("%s: %w: it is not running", ref, function.ErrUnavailable)
	}
	if limit := w.maxReplicas(); n > limit {
		p.Event(ref, function.Event{Warning: true, Reason: "MaxReached", Message: fmt.Sprintf("%d replicas requested, the maximum is %d", n, limit)})
		n = limit
	}
	if limit, awake := p.scheduler.replicaQuota(w); n > limit && n > w.want {
		message := fmt.Sprintf("%d replicas requested, but all functions together may have %d, and have %d already", n, p.cfg.MaxReplicas, awake)
		if limit <= w.want {
			return fmt.Errorf("%s: %w: %s", ref, function.ErrNoCapacity, message)
		}
		p.Event(ref, function.Event{Warning: true, Reason: "MachineFull", Message: message})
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

// nextProcessUID returns the ID of the next process.
func (p *Provider) nextProcessUID() string {
	return p.id + "-" + strconv.FormatUint(p.serial.Add(1), 10)
}

// setProcess records the new process of a replica.
func (p *Provider) setProcess(r *replica, uid string, process *watchdogSession) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.uid, r.ports, r.backOff, r.failure = uid, nil, false, ""
	r.problem = startProblem{}
	r.runningSince = time.Now()
	r.startTime = 0
	r.reservation.onProcessStart(process)
	r.workload.publish()
}

// setExited records that a process has exited by itself. The next one starts after a delay.
func (p *Provider) setExited(r *replica, failure, lastExit string, exit *function.ProcessExit) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.backOff, r.failure, r.lastExit, r.exit = true, failure, lastExit, exit
	if w := r.workload; r.def.sameProcess(w.def) {
		w.newVersion.recordExit(r.name, exit)
	}
	r.workload.publish()
}

// countCrash must precede setExited, which publishes it.
func (p *Provider) countCrash(r *replica, exit string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.crashes = r.crashes.Add(time.Now(), exit)
}

// recordOOMKill keeps a kill for the status, also after its replica has gone.
func (p *Provider) recordOOMKill(r *replica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	r.workload.memory.lastKill = function.OOMKill{At: time.Now(), Pod: r.name, Local: true}
}

// setPorts records that a replica listens, or with nil that it does not.
func (p *Provider) setPorts(r *replica, ports *ports) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if ports == nil {
		r.sleep = sleepState{}
	}
	if ports == nil && r.stopping {
		return // a stopping replica keeps its address
	}
	r.ports = ports
	r.workload.publish()
}

// setBusyReason records why a replica is in use without requests, or with "" that it is not.
func (p *Provider) setBusyReason(r *replica, work string, hasSlot bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if r.work == "" && work != "" {
		r.workload.bumpVersion() // the autoscaler may have just decided to stop it
	}
	r.work = work
	r.workHasSlot = hasSlot
	r.workload.publish()
}
