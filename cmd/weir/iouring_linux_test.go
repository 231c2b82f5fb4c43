package main_test

import (
	"net/http"
	"os/exec"
	"testing"
)

// openRing is Python that opens an io_uring if it may, as Node does.
const openRing = "import ctypes; ring = ctypes.CDLL(None).syscall(425, 1, ctypes.create_string_buffer(120)); "

//test:slow
func TestRefusalNamesTheSettingThatDeniesIOUring(t *testing.T) {
	t.Parallel()
	if err := exec.Command("python3", "-c", openRing+"assert ring >= 0").Run(); err != nil {
		t.Skipf("no Python, or no io_uring: %v", err)
	}
	run := func(setting string) *program {
		return newRun(t, "--sleep", "hibernate", "--idle", "1s", "-e", setting, "python3", "-c", openRing+"exec(open('counter.py').read())")
	}
	refused := withCounter(run("deny_io_uring=false")).launchRun()
	refused.get("/function/f").check(t, http.StatusOK, "count 1.")
	refused.waitDescription("start weir run with --env deny_io_uring=true")

	denied := withCounter(run("deny_io_uring=true")).launchRun()
	denied.get("/function/f").check(t, http.StatusOK, "count 1.")
	denied.waitDescription("hibernating until the next request")
	denied.get("/function/f").check(t, http.StatusOK, "count 2.")
}
