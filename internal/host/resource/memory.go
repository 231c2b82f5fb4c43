package resource

import (
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"syscall"
)

// memorySource reads the memory cgroup. The usage does not include caches, which the kernel frees
// before it kills processes. The kubelet counts active file pages as used; by that measure, a
// function that reads a file of 230 MB in 256 MiB would be rejected for most of the time.
type memorySource struct {
	cgroup
	host       machineMemory
	share      ownMemoryEstimate
	kernel     kernelMemory
	absent     resultTTL // of the result that no cgroup is visible
	ignoreHigh bool
	hostTotal  uint64 // 0 until it is known
	lowest     uint64 // limit of our cgroup and of all above it, visible or not; 0 if unknown
}

// newMemorySource returns a source with a sample for our memory cgroup, and for each one above it that has a limit. If none
// has a limit, a last sample compares the memory of our processes with what they can get from the machine.
// macOS has no cgroups, so its only sample is the whole machine.
func newMemorySource(root fs.FS) Source {
	if _, host := root.(hostFS); host && runtime.GOOS == "darwin" {
		return newMachineMemory("/proc")
	}
	return &memorySource{cgroup: cgroup{fileReader: fileReader{root: root}, controller: "memory"}, host: newMachineMemory("/proc"), share: ownMemoryEstimate{measure: ownProcessTreeBytes}}
}

func (m *memorySource) Read(dst []Sample) ([]Sample, error) {
	all, err := m.readCgroups(dst)
	if err != nil {
		return dst, err
	}
	cgroups := all[len(dst):]
	if _, limit := NearestLimit(cgroups); limit > 0 {
		return all, nil
	}
	total, available, err := m.host()
	if err != nil {
		if len(cgroups) > 0 { // enough for an absolute threshold
			return all, nil
		}
		return dst, err
	}
	m.hostTotal = total // a machine can be resized
	var own uint64
	if len(cgroups) > 0 {
		// The first sample shows growth, and the free amount is exact, so a rough share is enough.
		own = m.share.ownPartOf(cgroups[0].Used, available/8)
	} else {
		own = m.share.ownPartOf(total-available, 0)
	}
	own = max(1, min(own, total-available)) // a limit of 0 would mean none
	return append(all, Sample{Used: own, Limit: own + available}), nil
}

// readCgroups appends nothing if no memory cgroup is visible.
func (m *memorySource) readCgroups(dst []Sample) ([]Sample, error) {
	if m.hostTotal == 0 {
		m.hostTotal, _, _ = m.host()
	}
	if m.absent.isValid() {
		return dst, nil
	}
	if err := m.locate(); err != nil {
		if errors.Is(err, syscall.EMFILE) {
			return dst, err
		}
		m.absent = newResultTTL(readsPerCgroupLookup - 1)
		return dst, nil
	}
	all, err := m.readLevels(dst)
	if err == nil {
		return all, nil
	}
	m.reset() // the process may have been moved
	if m.locate() != nil {
		return dst, err
	}
	return m.readLevels(dst)
}

func (m *memorySource) readLevels(dst []Sample) ([]Sample, error) {
	all, err := m.appendHierarchySamples(dst, m.readLevel)
	if errors.Is(err, fs.ErrNotExist) { // the root of version 2, or the controller is off
		return dst, nil
	}
	if err != nil {
		return dst, err
	}
	own := &all[len(dst)]
	limited := false
	for _, s := range all[len(dst):] {
		limited = limited || s.Limit > 0 && s.Limit <= m.lowest
	}
	if m.lowest > 0 && !limited { // the limit of a cgroup that is not visible
		own.Limit = m.lowest
	}
	return all, nil
}

// The fields of memory.stat with caches: file pages, including mapped ones but not tmpfs and
// locked pages, and in version 2 also entries of directories.
var (
	cacheStatKeysV1 = []string{"total_inactive_file", "total_active_file"}
	cacheStatKeysV2 = []string{"inactive_file", "active_file", "slab_reclaimable"}
)

func (m *memorySource) readLevel(dir string, own bool) (s Sample, err error) {
	usage, limit, caches := "/memory.usage_in_bytes", "/memory.limit_in_bytes", cacheStatKeysV1
	if m.v2 {
		usage, limit, caches = "/memory.current", "/memory.max", cacheStatKeysV2
	}
	s.Limit, err = m.readLimit(dir + limit)
	if err != nil {
		return s, err
	}
	if m.v2 && !m.ignoreHigh {
		// Above memory.high, the kernel kills nothing, but slows the processes down until requests stall.
		// If the file cannot be read, memory.max still applies.
		if high, _ := m.readLimit(dir + "/memory.high"); high > 0 && (s.Limit == 0 || high < s.Limit) {
			s.Limit = high
		}
	}
	s.Limit = m.effectiveLimit(s.Limit)
	if s.Limit == 0 && !own {
		return s, nil
	}
	s.Used, err = m.readNumber(dir + usage)
	if err != nil {
		return s, wrapMissingFile(err)
	}
	stat, err := m.readFile(dir + "/memory.stat")
	if errors.Is(err, fs.ErrNotExist) { // as in gVisor; caches then count as used
		return s, nil
	}
	if err != nil {
		return s, err
	}
	for i, name := range caches {
		cache, ok := statField(stat, name)
		if i == 0 && !ok {
			return s, fmt.Errorf("%s/memory.stat: no %s: %w", dir, name, errFormat)
		}
		s.Used -= min(s.Used, cache)
	}
	if own {
		lowest, _ := statField(stat, "hierarchical_memory_limit") // only in version 1
		m.lowest = m.effectiveLimit(lowest)
	}
	if !m.v2 {
		anonymous, _ := statField(stat, "total_rss")
		shared, _ := statField(stat, "total_shmem")
		pages := min(s.Used, anonymous+shared) // a lower bound, because the root's usage has no kernel memory
		s.Used -= min(s.Used-pages, m.kernel.reclaimableBytes(&m.fileReader, dir, own, pages))
	}
	return s, nil
}

// effectiveLimit returns limit, or 0 if it has no effect because the machine does not
// have more memory.
func (m *memorySource) effectiveLimit(limit uint64) uint64 {
	if limit >= noLimit || m.hostTotal > 0 && limit >= m.hostTotal {
		return 0
	}
	return limit
}

// topCgroupIsV2Root reports whether the topmost visible cgroup is the root of version 2. Only
// the root has a memory.stat but no memory.current: its usage is that of the
// machine.
func (m *memorySource) topCgroupIsV2Root() bool {
	if len(m.dirs) == 0 {
		return false
	}
	_, err := fs.Stat(m.root, m.dirs[len(m.dirs)-1]+"/memory.stat")
	return m.v2 && err == nil
}
