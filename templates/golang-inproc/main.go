// Command handler runs the function and its watchdog in one process.
package main

import (
	"context"
	"log"
	"log/slog"
	"net/http"
	"os"
	"os/signal"

	"github.com/weir-run/weir/watchdog"

	"handler/function"
)

func main() {
	if logger := watchdog.JSONLogger(os.Environ(), os.Stderr); logger != nil {
		slog.SetDefault(logger) // for the packages log and slog, also in the function
	}
	// The first signal drains, the second one terminates immediately.
	ctx, stop := signal.NotifyContext(context.Background(), watchdog.StopSignals()...)
	context.AfterFunc(ctx, stop)
	if err := run(ctx); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context) error {
	cfg, err := watchdog.FromEnv(os.Environ(), watchdog.ModeInproc)
	if err != nil {
		return err
	}
	cfg.Handler = http.HandlerFunc(function.Handle)
	w, err := watchdog.New(cfg)
	if err != nil {
		return err
	}
	defer w.Close()
	if err := w.Listen(); err != nil {
		return err
	}
	return w.Run(ctx)
}
