package resource

import (
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

func fileWith(text string) *fstest.MapFile { return &fstest.MapFile{Data: []byte(text)} }

func TestMeminfo(t *testing.T) {
	const full, arc = "MemTotal:  8388608 kB\nMemAvailable:  1024 kB\n", "c_min   4   1048576\nsize   4   5242880\n"
	for _, c := range []struct {
		meminfo, zfs string
		want         uint64
	}{
		{full, "", mib},
		{full, arc + "memory_all_bytes 4 8589934592\n", 5 * mib},
		{full, arc + "memory_all_bytes 4 68719476736\n", mib}, // LXC
		{"MemTotal:  8388608 kB\nMemFree:  1024 kB\nCached:  2048 kB\n", "", 3 * mib},
		{"MemTotal: 8388608 kB\nMemFree: 1024 kB\nCached: 2048 kB\nActive(file): 1 kB\nInactive(file): 1 kB\nSReclaimable: 1 kB\n", "", 3 * mib}, // OpenVZ
		{full + "Slab: -4 kB\n", "", mib},
		{"MemTotal: 8388608 kB\n", "", 0},
		{"MemTotal: many kB\nMemAvailable: 1 kB\n", "", 0},
		{"", "", 0},
	} {
		proc := t.TempDir()
		if err := os.CopyFS(proc, fstest.MapFS{"meminfo": fileWith(c.meminfo), "spl/kstat/zfs/arcstats": fileWith(c.zfs)}); err != nil {
			t.Fatal(err)
		}
		if _, got, err := newMachineMemory(proc)(); got != c.want || (err != nil) != (c.want == 0) {
			t.Errorf("%+v: %d, %v", c, got, err)
		}
	}
}

func TestOthersFillTheMachine(t *testing.T) {
	for _, name := range []string{"v1-host", "v2-unlimited", "v2-root"} {
		m := memoryOf(loadTree(t, name))
		for _, available := range []uint64{hostAvailable, hostTotal / 20, 0} {
			m.host = func() (uint64, uint64, error) { return hostTotal, available, nil }
			if got, err := m.Read(nil); err != nil || got[len(got)-1] != (Sample{machine.Used, machine.Used + available}) {
				t.Errorf("%s with %d bytes available: %v, %v", name, available, got, err)
			}
			if got := memoryLimit(m); got != hostTotal {
				t.Errorf("%s: the fixed limit is %d", name, got)
			}
		}
	}
}

func TestKernelMemoryOfVersion1(t *testing.T) {
	for processes, want := range map[int]uint64{1: 10, 128: 30, 1000: 50} {
		root, list := loadTree(t, "v1-container"), strings.Repeat("7\n", processes)
		for name, text := range map[string]string{
			"memory.usage_in_bytes": "52428800", "memory.kmem.usage_in_bytes": "41943040",
			"memory.stat": "total_rss 10485760\ntotal_inactive_file 0\n", "tasks": list, "cgroup.procs": list,
		} {
			root["sys/fs/cgroup/memory/"+name] = fileWith(text)
		}
		if got, err := memoryOf(root).Read(nil); err != nil || got[0].Used/mib != want {
			t.Errorf("%d processes: %v, %v, want %d MiB", processes, got, err, want)
		}
	}
}
