package resource

import (
	"fmt"
	"io/fs"
	"runtime"
	"sync"
)

// Processors returns how many processors this process and its children may use, by their affinity and the quotas of their
// cgroups. A quota is rounded up. GOMAXPROCS would not do: the user can set it, and a quota never lowers it below 2.
func Processors() int { return withinQuota(newHostFS(), runtime.NumCPU()) }

func withinQuota(root fs.FS, processors int) int {
	c := &cgroup{fileReader: fileReader{root: root}, controller: "cpu"}
	_ = c.locate() // there are no dirs after an error
	for _, dir := range c.dirs {
		text := ""
		for _, name := range []string{"cpu.max", "cpu.cfs_quota_us", "cpu.cfs_period_us"} { // version 2 has only the first, and 1 the others
			content, _ := fs.ReadFile(root, dir+"/"+name)
			text += string(content) + " "
		}
		var quota, period int
		if _, err := fmt.Sscan(text, &quota, &period); err == nil && quota > 0 && period > 0 {
			processors = min(processors, (quota+period-1)/period)
		}
	}
	return processors
}

// NewCgroupCPUFunc returns a function that reads the CPU seconds of the cgroup of this
// process, and is safe for concurrent use. It returns nil if that cgroup cannot be
// read, or if it is the root, which counts the whole machine.
func NewCgroupCPUFunc() func() (seconds float64, ok bool) { return newCgroupCPUFunc(newHostFS()) }

func newCgroupCPUFunc(root fs.FS) (readSeconds func() (float64, bool)) {
	c := &cgroup{fileReader: fileReader{root: root}, controller: "cpuacct"}
	if c.locate() != nil || c.isHierarchyRoot() {
		return nil
	}
	var mu sync.Mutex // for the buffer of c
	read := func() (float64, bool) {
		mu.Lock()
		defer mu.Unlock()
		if !c.v2 {
			nanoseconds, err := c.readNumber(c.dirs[0] + "/cpuacct.usage")
			return float64(nanoseconds) / 1e9, err == nil
		}
		stat, _ := c.readFile(c.dirs[0] + "/cpu.stat")
		microseconds, ok := statField(stat, "usage_usec")
		return float64(microseconds) / 1e6, ok
	}
	if _, ok := read(); !ok {
		return nil
	}
	return read
}

// isHierarchyRoot reports whether our cgroup is the root of its hierarchy. The path does
// not show this, because the root of a cgroup namespace is also named "/". In
// version 1 only the root has a release_agent; in version 2 only the root lacks
// cgroup.events.
func (c *cgroup) isHierarchyRoot() bool {
	has := func(file string) bool {
		_, err := fs.Stat(c.root, c.dirs[0]+"/"+file)
		return err == nil
	}
	if c.v2 {
		return !has("cgroup.events")
	}
	return has("release_agent")
}
