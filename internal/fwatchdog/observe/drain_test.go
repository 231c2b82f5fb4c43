package observe

import (
	"context"
	"strings"
	"testing"
)

func TestWithoutDrain(t *testing.T) {
	cfg, err := FromEnviron([]string{"observe_drain=false"})
	if err != nil {
		t.Fatal(err)
	}
	cfg.Port = 0
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err = Run(ctx, cfg, func(format string, _ ...any) {
		if strings.Contains(format, "stopping in") {
			t.Error("the sidecar drains")
		}
	})
	if err != nil {
		t.Error(err)
	}
}
