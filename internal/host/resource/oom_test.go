package resource

import (
	"os"
	"sync"
	"syscall"
	"testing"
	"testing/fstest"
)

func TestOOMKillHitsSingleProcesses(t *testing.T) {
	const count = "oom_kill 0"
	for name, c := range map[string]struct {
		v2    bool
		files map[string]string
		want  bool
	}{
		"Docker":           {true, map[string]string{"a/b/memory.events": count, "a/b/memory.oom.group": "0"}, true},
		"Kubernetes":       {true, map[string]string{"a/b/memory.events": count, "a/b/memory.oom.group": "1"}, false},
		"a parent's group": {true, map[string]string{"a/b/memory.events": count, "a/b/memory.oom.group": "0", "a/memory.oom.group": "1"}, false},
		"v1":               {false, map[string]string{"a/b/memory.oom_control": "oom_kill_disable 0\n" + count}, true},
		"no count":         {false, map[string]string{"a/b/memory.limit_in_bytes": "100"}, false},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root[file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		k := newOOMKills(root)
		k.cgroup.dirs, k.cgroup.v2 = []string{"a/b", "a"}, c.v2
		if got := k.hitsSingleProcesses(); got != c.want {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestGrowingProcessMayBeItsOwnVictim(t *testing.T) {
	k := newOOMKills(fstest.MapFS{"a/memory.events": {Data: []byte("oom_kill 0\n")}})
	k.cgroup.dirs, k.cgroup.v2 = []string{"a"}, true
	memory, err := syscall.Mmap(-1, 0, 64<<20, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Munmap(memory) }()
	var growing sync.WaitGroup
	defer growing.Wait()
	const step = 1 << 20
	for start := 0; start < len(memory); start += step {
		growing.Go(func() {
			for i := start; i < start+step; i += os.Getpagesize() {
				memory[i] = 1
			}
		})
		if !k.MayHitSelf() {
			t.Fatal("a process without children takes another one for the victim")
		}
	}
}
