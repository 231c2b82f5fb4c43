package proctable

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

func TestSubreaperReadsOnlyItsOwnProcesses(t *testing.T) {
	if _, complete := walkDescendants(os.Getpid()); !complete || unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) != nil {
		t.Skip("this kernel does not list children")
	}
	defer unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
	out, _ := exec.Command("sh", "-c", "sleep 100 >/dev/null 2>&1 & echo $!").Output()
	orphan, err := strconv.Atoi(strings.TrimSpace(string(out)))
	if err != nil {
		t.Fatal(err)
	}
	defer unix.Wait4(orphan, nil, 0, nil)
	defer unix.Kill(orphan, unix.SIGKILL)
	if own := OwnDescendants(); !Contains(own, orphan) || Contains(own, os.Getppid()) {
		t.Errorf("found %v, want only the orphan %d", own, orphan)
	}
}
