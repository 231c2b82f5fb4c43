package watchdog

import (
	"context"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"reflect"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

func TestDefaultsIsDefaultConfig(t *testing.T) {
	for _, m := range []Mode{ModeStreaming, ModeClassic, ModeInproc} {
		if got, want := Defaults(m), DefaultConfig(m); !reflect.DeepEqual(got, want) {
			t.Errorf("mode %s: got %+v, want %+v", m, got, want)
		}
	}
}

func TestFaultHasWant(t *testing.T) {
	_, fromEnv := FromEnv([]string{"port=x", "log_format=xml"}, ModeStreaming)
	validate := (&Config{Mode: ModeInproc}).Validate()
	for _, joined := range []error{fromEnv, validate} {
		for _, err := range joined.(interface{ Unwrap() []error }).Unwrap() {
			var fault *Fault
			var current *ConfigError
			if !errors.As(err, &fault) || !errors.As(fault, &current) {
				t.Errorf("%v is not both a Fault and a ConfigError", err)
				continue
			}
			//lint:ignore SA1019 the deprecated field is what is tested
			if want := fault.Want; want == "" || want != current.Expected {
				t.Errorf("%v: Want is %q", err, want)
			}
		}
	}
	//lint:ignore SA1019 the deprecated field is what is tested
	own := &Fault{Name: "colour", Value: "7", Want: "a word"}
	if got, want := own.Error(), `colour="7": expected a word`; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestLogDebug(t *testing.T) {
	for _, c := range []struct {
		name, level string
		change      func(*Config)
		want        bool
	}{
		{"info", "info", func(*Config) {}, false},
		{"debug", "debug", func(*Config) {}, true},
		{"LogDebug on", "info", func(c *Config) { c.LogDebug = true }, true},
		{"LogDebug off", "debug", func(c *Config) { c.LogDebug = false }, false},
		{"LogLevel debug", "info", func(c *Config) { c.LogLevel = "debug" }, true},
		{"LogLevel info", "debug", func(c *Config) { c.LogLevel = "info" }, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			cfg, err := FromEnv([]string{"log_level=" + c.level, "max_inflight=auto", "port=0", "metrics_port=0",
				"healthcheck_interval=0", "TMPDIR=" + t.TempDir()}, ModeInproc)
			if err != nil || cfg.LogDebug != (c.level == "debug") {
				t.Fatalf("LogDebug is %t with log_level=%s; error %v", cfg.LogDebug, c.level, err)
			}
			cfg.Handler = http.NotFoundHandler()
			c.change(&cfg)
			if logs := start(t, cfg).admission.OnLimit != nil; logs != c.want {
				t.Errorf("changes of the limit are logged: %t, want %t", logs, c.want)
			}
		})
	}
}

// A program that fills a Config itself does not set the fields that it does not know.
func TestConfigWithoutLogLevel(t *testing.T) {
	i := start(t, Config{
		Mode: ModeInproc, Handler: http.NotFoundHandler(), WriteTimeout: time.Minute, SuppressLock: true,
		LogBufferSize: -1, LogFormat: "text",
	})
	if resp, _ := get(t, i.url); resp.StatusCode != http.StatusNotFound {
		t.Errorf("status %d, want that of the handler", resp.StatusCode)
	}
}

// The watchdog runs in a process of its own, because it reaps all children of its process.
func TestReapOrphans(t *testing.T) {
	const child = "TEST_REAP_ORPHANS"
	if os.Getenv(child) == "" {
		cmd := exec.Command(os.Args[0], "-test.run=^TestReapOrphans$")
		cmd.Env = append(os.Environ(), child+"=1")
		if code := programtest.Start(t, cmd).Wait(); code != 0 {
			t.Errorf("exit code %d", code)
		}
		return
	}
	cfg := Defaults(ModeInproc)
	cfg.Handler, cfg.Port, cfg.MetricsPort, cfg.SuppressLock, cfg.HealthcheckInterval = http.NotFoundHandler(), 0, 0, true, 0
	w, err := New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	w.ReapOrphans = true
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
