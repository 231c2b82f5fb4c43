package guard

import (
	"slices"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/host/resource"
)

func TestEveryResourceHasAMonitor(t *testing.T) {
	half, err := resource.ParseThreshold("50%")
	if err != nil {
		t.Fatal(err)
	}
	cfg := Config{MaxMemory: half, MaxFileDescriptors: half, MaxProcesses: half, MinFreeDisk: half, DiskPath: t.TempDir()}
	g := New(cfg)
	monitors := slices.Concat(g.newProcessSampler(cfg).monitors, g.newDiskSampler(cfg).monitors)
	for r := range contract.Resources() {
		if !slices.ContainsFunc(monitors, func(m *resourceMonitor) bool { return m.kind == r }) {
			t.Errorf("no monitor watches %s", r)
		}
	}
}
