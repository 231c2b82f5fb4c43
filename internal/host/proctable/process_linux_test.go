package proctable

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestUpdatedProgramKeepsItsName(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sh")
	if err := exec.Command("cp", "/bin/sh", path).Run(); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(path)
	input, _ := cmd.StdinPipe()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	defer func() { _, _ = input.Close(), cmd.Wait() }()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	if got := (Process{PID: cmd.Process.Pid}).Program(); got != "sh" {
		t.Errorf("got %q", got)
	}
}
