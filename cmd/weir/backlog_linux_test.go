package main_test

import (
	"os"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// openKeyboard returns the two ends of a pseudo terminal.
func openKeyboard(t *testing.T) (keyboard, stdin *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err != nil {
		t.Skipf("no pseudo terminals: %v", err)
	}
	t.Cleanup(func() { keyboard.Close() })
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)
	}
	if err == nil {
		stdin, err = os.OpenFile("/dev/pts/"+strconv.Itoa(number), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Skipf("no pseudo terminals: %v", err)
	}
	t.Cleanup(func() { stdin.Close() })
	return keyboard, stdin
}

// The answer applies to the calls of the question, not to those that arrive while the user thinks.
//
//test:slow
func TestCancelAllAndDeleteAllAskFirst(t *testing.T) {
	t.Parallel()
	keyboard, stdin := openKeyboard(t)
	p, c := startBacklog(t)
	run := func(line, question string, meanwhile func(), answer string, code int, want string) {
		t.Helper()
		var out programtest.Log
		cmd := c.command(line)
		cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &out
		command := programtest.Start(t, cmd)
		p.Until("weir "+line+" asks", func() bool { return strings.Contains(out.String(), question) })
		meanwhile()
		if _, err := keyboard.WriteString(answer); err != nil {
			t.Fatal(err)
		}
		if got := command.Wait(); got != code || !strings.Contains(out.String(), want) {
			t.Fatalf("weir %s: exit code %d, want %d and %q\n%s", line, got, code, want, &out)
		}
	}
	for _, verb := range []struct {
		line, question, done, path string
		state                      storage.State
	}{
		{"calls delete --all f", "Delete 1 failed call of f", "1 failed call deleted", "f?status=400", storage.StateFailed},
		{"calls cancel --all f", "Cancel 1 call of f", "1 call canceled", "f?status=500", storage.StateRetrying},
	} {
		add := func() { p.submitAndWait(verb.path, "", verb.state) }
		add()
		run(verb.line, verb.question, func() {}, "\n", 1, "nothing was changed")
		run(verb.line, verb.question, add, "y\n", 0, verb.done)
		run(verb.line+" --yes", "", func() {}, "", 0, verb.done)
	}
}
