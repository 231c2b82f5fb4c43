package watchdog

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// The watchdog runs in a process of its own, because it reaps all children of its process.
func TestOwnsProcessReapsOrphans(t *testing.T) {
	const child = "TEST_REAP_ORPHANS"
	if os.Getenv(child) == "" {
		cmd := exec.Command(os.Args[0], "-test.run=^TestOwnsProcessReapsOrphans$")
		cmd.Env = append(os.Environ(), child+"=1")
		if code := programtest.Start(t, cmd).Wait(); code != 0 {
			t.Errorf("exit code %d", code)
		}
		return
	}
	cfg := DefaultConfig(ModeInproc)
	cfg.Handler, cfg.Port, cfg.MetricsPort, cfg.SuppressLock, cfg.HealthcheckInterval = http.NotFoundHandler(), 0, 0, true, 0
	w, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	w.OwnsProcess = true
	if err := w.Listen(); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	result := make(chan error)
	go func() { result <- w.Run(ctx) }()
	defer func() { cancel(); <-result }()

	stranger := exec.Command("true")
	if err := stranger.Start(); err != nil {
		t.Fatal(err)
	}
	programtest.Eventually(t, "the watchdog reaps a process that it has not started", func() bool {
		return errors.Is(syscall.Kill(stranger.Process.Pid, 0), syscall.ESRCH)
	})
}
