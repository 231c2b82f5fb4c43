package main

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// The wait for a server ends with the server, and not with startTimeout.
func TestServerThatExitsAtItsStart(t *testing.T) {
	_, err := startServer(t.Context(), "broken", programtest.FreeAddr(t), false, nil, "sh", "-c", "echo no config; exit 3")
	if !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "exit status 3") || !strings.Contains(err.Error(), "no config") {
		t.Errorf("starting a program that exits returned %v; want a canceled wait, with its exit status and output", err)
	}
}
