package resource

import (
	"io/fs"
	"sync"
)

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
