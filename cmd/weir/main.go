// Command weir is a gateway and autoscaler for functions, which are ordinary
// Deployments on Kubernetes or processes on this machine. docs/CONFIG-WEIR.md
// lists its settings, all of which are environment variables.
package main

import (
	"errors"
	"fmt"
	"os"
	_ "time/tzdata" // for schedules with time zones: an image from scratch has no zone files

	_ "golang.org/x/crypto/x509roots/fallback" // for HTTPS: an image from scratch has no CA certificates

	"github.com/weir-run/weir/internal/socket"
)

var version, commit = "dev", "unknown" // set by the linker

func main() {
	socket.ReserveProcessors(os.Getenv("GOMAXPROCS") != "")
	root := newRootCommand()
	root.SetArgs(standardArguments(root, os.Args[1:]))
	err := root.Execute()
	exit := &exitError{code: 1, err: err}
	if err == nil {
		return
	}
	if errors.As(err, &exit); exit.err != nil {
		fmt.Fprintln(os.Stderr, "weir:", err)
	}
	os.Exit(exit.code)
}

// exitError sets the exit code. Without err, the command has printed the cause itself.
type exitError struct {
	code int
	err  error
}

func (e *exitError) Error() string { return fmt.Sprint(e.err) }

func (e *exitError) Unwrap() error { return e.err }
