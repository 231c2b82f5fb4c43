package resource

import (
	"testing"
	"testing/fstest"
)

func TestFreeSwap(t *testing.T) {
	for name, c := range map[string]struct {
		v2    bool
		files map[string]string
		want  int64
	}{
		"Kubernetes":    {true, map[string]string{"swap.max": "0", "swap.current": "0"}, 0},
		"Docker":        {true, map[string]string{"swap.max": "100", "swap.current": "30"}, 70},
		"no limit":      {true, map[string]string{"swap.max": "max"}, 500},
		"v1 without":    {false, map[string]string{"limit_in_bytes": "100", "usage_in_bytes": "40", "memsw.limit_in_bytes": "100", "memsw.usage_in_bytes": "40"}, 0},
		"v1 with":       {false, map[string]string{"limit_in_bytes": "100", "usage_in_bytes": "40", "memsw.limit_in_bytes": "200", "memsw.usage_in_bytes": "50"}, 90},
		"v1 turned off": {false, map[string]string{"swappiness": "0"}, 0},
	} {
		root := fstest.MapFS{}
		for file, text := range c.files {
			root["c/memory."+file] = &fstest.MapFile{Data: []byte(text + "\n")}
		}
		h := newOOMHeadroom(root)
		h.memory.dirs, h.memory.v2, h.machineSwap = []string{"c"}, c.v2, func() uint64 { return uint64(500) }
		if got := h.FreeSwap(); got != c.want {
			t.Errorf("%s: %d bytes, want %d", name, got, c.want)
		}
	}
}
