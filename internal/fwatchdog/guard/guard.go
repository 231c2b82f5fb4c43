// Package guard protects a function against running out of memory, file descriptors, processes or disk space. A Guard
// samples their usage in the background, and learns how much requests use. Its Gate says whether one more request may
// start. The Gate never blocks: requests wait in package admission.
//
// The comments use these terms:
//
//   - A route is a group of requests with similar paths, which probably use similar amounts.
//   - The need of a request is the memory and the number of processes that it uses while it runs.
//   - A route holds the usage that has been attributed to it and not freed yet.
//   - A guard trips when a resource passes its threshold, and clears when the resource has recovered.
//   - A step is one stage of a route's ramp-up: some requests run, and the others wait until these have been measured.
//
// Each route has its own estimate. With a single one, heavy requests after light ones would kill a server, and a page
// would wait behind an export. Large bodies reserve memory in proportion to their length, because growth cannot be
// attributed reliably to size classes. That proportion is learned from memory that the handler has freed again: reserving
// for retained memory too would save few servers, and delay a healthy JVM by many seconds.
//
// A step ends as soon as the handler's memory stops growing. The guard therefore misses a request that first waits and
// then allocates. Such a request looks like a slow database call, and waiting for it would delay every harmless first
// burst. The comment on estimator describes the whole model.
package guard

import (
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/resource"
)

// ResourceKind is a kind of resource.
type ResourceKind = contract.Resource

// Short names for the resources.
const (
	Memory          = contract.ResourceMemory
	FileDescriptors = contract.ResourceDescriptors
	Processes       = contract.ResourceProcesses
	Disk            = contract.ResourceDisk
)

// Config sets the thresholds. The zero Threshold turns the guard of a resource
// off.
type Config struct {
	// While usage is at or above one of these thresholds, requests are rejected.
	MaxMemory, MaxFileDescriptors, MaxProcesses resource.Threshold
	// Defaults has the resources whose threshold the user has not set. Such a threshold rises if the handler needs most of
	// the limit without requests, and rejects fewer requests.
	Defaults map[ResourceKind]bool
	// DetectLeaks means that memory which stays in use after requests does not raise
	// the threshold.
	DetectLeaks bool
	// OwnMemory returns the bytes of this function, if other programs share its cgroup. It may be nil.
	OwnMemory func() int64
	// While free space or free inodes of the file system of DiskPath are below
	// this threshold, requests are rejected.
	MinFreeDisk resource.Threshold
	DiskPath    string
	// DiskSize is how many bytes the files in DiskPath may take, if the file system
	// does not enforce that; otherwise 0. MinFreeDisk also applies to it.
	DiskSize uint64
	// MaxInflight is the highest limit on requests, or 0. The limit after OOM kills ends there.
	MaxInflight int
}

// Guard limits the number of running requests by the resources that are left.
// Use New, set the fields, then call Run. All methods are safe for concurrent
// use.
type Guard struct {
	// Log receives messages for the operator. Run calls it; nil discards them.
	Log func(format string, args ...any)
	// HandlerPID returns the process whose descriptors are watched in addition to
	// our own, or 0. It may be nil.
	HandlerPID func() int
	// Asleep reports whether the handler sleeps. Samples are then taken only on demand. It may be nil.
	Asleep func() bool
	// Quiet reports whether no thread of the handler wants to run. It may be nil.
	Quiet func() bool
	// ScriptUse measures all processes that the scripts of requests have started, and these themselves. It may be nil.
	ScriptUse func() ProcessUse
	// WatchdogMemory returns the bytes of this process. It may be nil.
	WatchdogMemory func() int64
	// OnFreeMemory is called, without a lock, with the bytes that each sample has found below the nearest limit. It may be nil.
	OnFreeMemory func(bytes int64)
	// OnChange is called, without a lock, when the Gate may give other answers. It may be nil.
	OnChange func()
	// SetAlarm must arrange for RequestSample to be called after d, or cancel that call if d is 0. Canceling should be
	// cheap, because most alarms never fire.
	SetAlarm func(d time.Duration)

	Gate Gate

	maxInflight int
	work        lastingWork

	interval  atomic.Int64 // from the last sample to the next; 0 outside of Run
	nearlyOut atomic.Bool  // see capacity.nearlyOut
	samplers  [2]*sampler  // see newProcessSampler and newDiskSampler
	sampleNow chan struct{}
	samplingSchedule

	mu      sync.Mutex
	updated chan struct{} // closed after the next sample; nil when nobody waits for it
	crowded time.Time     // of the last sample with more than one running request
	neared  time.Time     // of the last sample whose growth would reach a threshold within nearThresholdHorizon
	peak    memoryPeak
	alarmed bool // the alarm was set after the last sample
}

// New returns a Guard. Before its first sample it allows any number of requests.
func New(cfg Config) *Guard {
	g := &Guard{sampleNow: make(chan struct{}, 1), maxInflight: cfg.MaxInflight}
	g.Gate.allowed, g.Gate.estimate = allowAll, estimator{newRouteTable(), emptyUsageReading}
	g.samplers = [2]*sampler{g.newProcessSampler(cfg), g.newDiskSampler(cfg)}
	if runtime.GOOS != "linux" {
		// Without /proc and cgroups, only the share of the machine's memory is known, which says nothing about requests.
		s := g.samplers[0]
		s.monitors = slices.DeleteFunc(s.monitors, func(m *resourceMonitor) bool { return m.kind != Memory || m.threshold.Absolute() })
	}
	for _, s := range g.samplers {
		s.allowed = allowAll
	}
	return g
}

const (
	// DescriptorsPerRequest is enough for the pipes of a process, or for
	// the connections to the handler. The number of descriptors per request is not
	// estimated from samples, because they include idle keep-alive connections.
	DescriptorsPerRequest = 6
	// handlerDescriptorsPerRequest is enough for a connection and a file.
	handlerDescriptorsPerRequest = 2
)

// newProcessSampler watches what the processes of this container use.
func (g *Guard) newProcessSampler(cfg Config) *sampler {
	handler := func() int {
		if g.HandlerPID == nil {
			return 0
		}
		return g.HandlerPID()
	}
	handlerFiles := resource.HandlerDescriptorsSource(handler, func() bool { return g.Gate.currentLoad().noRequestsYet() })
	memoryBaseline := baselineAlways
	if cfg.DetectLeaks {
		memoryBaseline = baselineBeforeRequests
	}
	return g.newSampler(cfg,
		&resourceMonitor{kind: Memory, name: "memory", threshold: cfg.MaxMemory, source: resource.MemorySource(), perWaiter: 4 * minRequestMemory,
			baseline: idleBaseline{policy: memoryBaseline}, neighbors: sharedCgroupMemory{own: cfg.OwnMemory}},
		&resourceMonitor{kind: FileDescriptors, name: "file descriptors of the watchdog", threshold: cfg.MaxFileDescriptors, source: resource.OwnDescriptorsSource(), perWaiter: 2,
			// Later samples include the idle connections of clients.
			baseline: idleBaseline{policy: baselineAtStart}, perRequest: DescriptorsPerRequest},
		&resourceMonitor{kind: FileDescriptors, name: "file descriptors of the handler", threshold: cfg.MaxFileDescriptors, source: handlerFiles,
			baseline: idleBaseline{policy: baselineBeforeRequests}, perRequest: handlerDescriptorsPerRequest, freedByRestart: true},
		&resourceMonitor{kind: Processes, name: "processes and threads", threshold: cfg.MaxProcesses, source: resource.ProcessesSource(),
			baseline: idleBaseline{policy: baselineBeforeRequests}, freedByRestart: true},
	)
}

// newDiskSampler watches the disk. It is separate because a network file system
// may not respond.
func (g *Guard) newDiskSampler(cfg Config) *sampler {
	space, inodes := resource.DiskSources(cfg.DiskPath)
	inodeThreshold := cfg.MinFreeDisk
	if inodeThreshold.Absolute() {
		inodeThreshold = resource.Threshold{} // a number of bytes does not apply to inodes
	}
	sizeThreshold := cfg.MinFreeDisk
	if cfg.DiskSize == 0 {
		sizeThreshold = resource.Threshold{}
	}
	return g.newSampler(cfg,
		&resourceMonitor{kind: Disk, name: "disk space", threshold: cfg.MinFreeDisk, free: true, source: space},
		&resourceMonitor{kind: Disk, name: "inodes", threshold: inodeThreshold, free: true, source: inodes},
		// One request at a time still runs above this threshold, or the guard would reject requests forever. If the handler
		// never deletes its files, they then exceed the size, and the kubelet replaces the pod.
		&resourceMonitor{kind: Disk, name: "disk_size", threshold: sizeThreshold, free: true, single: true, source: resource.DirectorySource(cfg.DiskPath, cfg.DiskSize)},
	)
}

func (g *Guard) newSampler(cfg Config, all ...*resourceMonitor) *sampler {
	for _, m := range all {
		m.isDefault = cfg.Defaults[m.kind]
		if !m.isDefault {
			m.baseline.policy = baselineIgnored
		}
	}
	return &sampler{guard: g, monitors: slices.DeleteFunc(all, func(m *resourceMonitor) bool { return m.threshold.Off() })}
}

// Usage returns the share of each resource that is in use; for a disk, the share
// that is not available. Resources that are not watched or cannot be read are
// missing.
func (g *Guard) Usage() (usedShare map[ResourceKind]float64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	usage := map[ResourceKind]float64{}
	for _, s := range g.samplers {
		for _, status := range s.statuses {
			usage[status.kind] = max(usage[status.kind], status.usage)
		}
	}
	return usage
}

// Tripped returns the resource whose guard has rejected requests for the longest
// time, and since when. If there is none, ok is false.
func (g *Guard) Tripped() (kind ResourceKind, since time.Time, ok bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, s := range g.samplers {
		for _, status := range s.statuses {
			if !status.tripped.IsZero() && (!ok || status.tripped.Before(since)) {
				kind, since, ok = status.kind, status.tripped, true
			}
		}
	}
	return kind, since, ok
}

// LastConcurrentAt returns when more than one request was last seen running.
func (g *Guard) LastConcurrentAt() time.Time {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.crowded
}

// SetSuspended blocks or unblocks the start of all requests. They are blocked while package pause has paused others.
func (g *Guard) SetSuspended(on bool) {
	g.Gate.updateAndNotify(func() { g.Gate.suspended = on })
	g.notifyChange()
}

func (g *Guard) notifyChange() {
	if g.OnChange != nil {
		g.OnChange()
	}
}

func (g *Guard) log(format string, args ...any) {
	if g.Log != nil {
		g.Log("resource guard: "+format, args...)
	}
}

// sampler samples some resources.
type sampler struct {
	guard    *Guard
	monitors []*resourceMonitor
	last     time.Time // of the last sample

	// The results of the last sample, guarded by Guard.mu.
	allowed  capacity
	statuses []monitorStatus
	urgent   bool // see urgentInterval
}

// monitorStatus is the published state of a monitor.
type monitorStatus struct {
	kind     ResourceKind
	usage    float64
	tripped  time.Time // zero if the guard has not tripped
	shortage Shortage
}

// sample reads all resources, and tells the Gate what they allow.
func (s *sampler) sample(now time.Time) {
	g, elapsed, urgent, nearing := s.guard, now.Sub(s.last), false, false
	estimates, r := s == g.samplers[0] && runtime.GOOS == "linux", emptyUsageReading
	g.Gate.reclassifyStreams(now)
	o := g.Gate.currentLoad()
	s.last, r.at = now, now
	if estimates {
		o.lastingWork = g.measureLastingWork(o, now)
	}
	// Reading all threads is expensive, and matters only while requests wait for the end of a step.
	r.quiet = estimates && o.waiting > 0 && g.Quiet != nil && g.Gate.anyRoute((*route).unmeasured) && g.Quiet()
	if estimates && g.WatchdogMemory != nil && g.Gate.anyRoute((*route).unmeasured) {
		r.warmUp = min(float64(g.WatchdogMemory()), maxWarmUpBytes)
	}
	allowed, statuses := allowAll, make([]monitorStatus, 0, len(s.monitors))
	for _, m := range s.monitors {
		if !m.takeSample(o, g) {
			continue
		}
		m.updateTrip(now, g)
		shortage := m.updateShortage(now, o, g)
		allowed = allowed.intersect(m.allowedCapacity(o, now))
		m.fillReading(&r)
		urgent = urgent || m.reachesThresholdWithin(elapsed, urgentHorizonIntervals*busyInterval) || o.waiting > 0 && m.growth > 0
		nearing = nearing || m.reachesThresholdWithin(elapsed, nearThresholdHorizon)
		statuses = append(statuses, monitorStatus{kind: m.kind, usage: m.usage, tripped: m.tripped, shortage: shortage})
	}
	after := g.Gate.currentLoad()
	oomMessage := ""
	g.mu.Lock()
	for _, status := range statuses {
		if status.kind == Memory {
			g.peak.add(status.usage, o, after)
			g.Gate.updateAndNotify(func() { oomMessage = g.Gate.updateOOMLimit(status.usage, g.peak.cold.base, now) })
		}
	}
	s.allowed, s.statuses, s.urgent = allowed, statuses, urgent
	if nearing {
		g.neared = now
	}
	if o.running > 1 {
		g.crowded = now
	}
	g.nearlyOut.Store(g.samplers[0].allowed.nearlyOut)
	g.Gate.updateAndNotify(func() {
		g.Gate.allowed = g.samplers[0].allowed.intersect(g.samplers[1].allowed)
		if estimates {
			r.used[memoryIndex] -= float64(o.waiting) * minRequestMemory // do not attribute their connections to the running requests
			g.Gate.estimate.update(r)
		}
	})
	g.mu.Unlock()
	g.notifyChange()
	s.reportFreeMemory()
	if oomMessage != "" {
		g.log("%s", oomMessage)
	}
	if advice := g.Gate.memoryAdvice(now); advice != "" {
		g.log("%s", advice)
	}
}

func (s *sampler) reportFreeMemory() {
	for _, m := range s.monitors {
		if m.kind == Memory && m.known && s.guard.OnFreeMemory != nil {
			free, _ := resource.NearestLimit(m.samples)
			s.guard.OnFreeMemory(free)
		}
	}
}
