package watchdog

import (
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
)

func TestEveryResourceHasADefaultThreshold(t *testing.T) {
	cfg, err := FromEnv(nil, ModeInproc)
	if err != nil {
		t.Fatal(err)
	}
	for r := range contract.Resources() {
		if !cfg.defaultThresholds()[r] {
			t.Errorf("no setting has the threshold of %s", r)
		}
	}
}
