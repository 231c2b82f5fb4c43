package resource

import (
	"testing"
	"testing/fstest"
)

func TestCPUIsThatOfOwnCgroup(t *testing.T) {
	const (
		v1 = "35 31 0:32 / /cg rw - cgroup cgroup rw,cpu,cpuacct\n"
		v2 = "35 31 0:32 / /cg rw - cgroup2 none rw\n"
	)
	for name, c := range map[string]struct {
		own, mounts string
		files       map[string]string
		want        float64 // 0: none
	}{
		"v1, namespace":    {"4:cpu,cpuacct:/", v1, map[string]string{"cpuacct.usage": "2500000000\n"}, 2.5},
		"v1, no namespace": {"4:cpu,cpuacct:/pod", v1, map[string]string{"cpuacct.usage": "9000000000\n", "release_agent": "", "pod/cpuacct.usage": "2500000000\n"}, 2.5},
		"v1, machine":      {"4:cpu,cpuacct:/", v1, map[string]string{"cpuacct.usage": "9000000000\n", "release_agent": ""}, 0},
		"v1, invalid":      {"4:cpu,cpuacct:/", v1, map[string]string{"cpuacct.usage": "\x00"}, 0},
		"v2, namespace":    {"0::/", v2, map[string]string{"cpu.stat": "usage_usec 1500000\nuser_usec 1\n", "cgroup.events": ""}, 1.5},
		"v2, no namespace": {"0::/pod", v2, map[string]string{"cpu.stat": "usage_usec 9000000\n", "pod/cpu.stat": "usage_usec 1500000\n", "pod/cgroup.events": ""}, 1.5},
		"v2, machine":      {"0::/", v2, map[string]string{"cpu.stat": "usage_usec 9000000\n"}, 0},
		"v2, invalid":      {"0::/", v2, map[string]string{"cpu.stat": "usage_usec lots\n", "cgroup.events": ""}, 0},
		"no mount":         {"0::/", "", nil, 0},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte(c.own)}, "proc/self/mountinfo": {Data: []byte(c.mounts)}}
		for file, text := range c.files {
			root["cg/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if read := newCgroupCPUFunc(root); (read == nil) != (c.want == 0) {
			t.Errorf("%s: readable: %v", name, read != nil)
		} else if read != nil {
			if got, ok := read(); !ok || got != c.want {
				t.Errorf("%s: %v, %v, want %v", name, got, ok, c.want)
			}
		}
	}
}

func TestQuotaLimitsTheProcessors(t *testing.T) {
	for want, files := range map[int]map[string]string{
		1: {"pod/cpu.max": "50000 100000\n"},
		3: {"pod/cpu.max": "max 100000\n", "cpu.max": "250000 100000\n"},
		4: {"pod/cpu.cfs_quota_us": "400000\n", "pod/cpu.cfs_period_us": "100000\n"},
		8: {"pod/cpu.cfs_quota_us": "-1\n", "pod/cpu.cfs_period_us": "100000\n", "cpu.max": "9900000 100000\n"},
	} {
		root := fstest.MapFS{"proc/self/cgroup": {Data: []byte("0::/pod")}, "proc/self/mountinfo": {Data: []byte("35 31 0:32 / /cg rw - cgroup2 none rw\n")}}
		for file, text := range files {
			root["cg/"+file] = &fstest.MapFile{Data: []byte(text)}
		}
		if got := withinQuota(root, 8); got != want {
			t.Errorf("%q: got %d, want %d", files, got, want)
		}
	}
}
