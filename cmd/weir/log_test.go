package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestLogReaderExits: weir serves although writing its log fails with EPIPE.
func TestLogReaderExits(t *testing.T) {
	t.Parallel()
	address := fmt.Sprintf("127.0.0.1:%d", programtest.FreePort(t))
	p := newLocal(t, "functions: {cat: {fprocess: cat}}", "WEIR_LISTEN="+address)
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	_ = r.Close()
	cmd := exec.Command(p.Binary)
	cmd.Dir, cmd.Env, cmd.Stderr = p.Dir, p.Env, w
	started := programtest.Start(t, cmd)
	_ = w.Close()
	programtest.Eventually(t, "weir serves", func() bool {
		select {
		case <-started.Ended:
			t.Fatal("weir has exited")
		default:
		}
		resp, err := client.Get("http://" + address + "/healthz")
		if err != nil {
			return false
		}
		_ = resp.Body.Close()
		return resp.StatusCode == http.StatusOK
	})
}
