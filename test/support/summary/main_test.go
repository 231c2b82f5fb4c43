package main

import (
	"bytes"
	"io"
	"os/exec"
	"strings"
	"testing"
)

//test:slow
func TestOutputOfGoTest(t *testing.T) {
	for _, c := range []struct {
		args   string
		passes bool
		want   []string
	}{
		{"-run Pass|Skip", true, []string{"ok  \t", "    2  no teapot\n", "2 passed, 0 failed, 2 skipped.\n"}},
		{"-run Pass|Fail|Crash", false, []string{"wrong answer", "panic: broken", "  test/support/summary/testdata TestFail\n"}},
		{"-gcflags -unknown", false, []string{"-unknown", "[build failed]"}},
	} {
		args := strings.Fields("test -json -vet=off ./testdata " + c.args)
		events, _ := exec.Command("go", args...).Output()
		var out strings.Builder
		if passes := summarize(bytes.NewReader(events), &out); passes != c.passes {
			t.Errorf("%s: passes is %t", c.args, passes)
		}
		for _, want := range c.want {
			if !strings.Contains(out.String(), want) {
				t.Errorf("%s: want %q in:\n%s", c.args, want, &out)
			}
		}
		if strings.Contains(out.String(), "chatter") {
			t.Errorf("%s: shows the log of a test that did not fail:\n%s", c.args, &out)
		}
	}
}

func TestOtherInputFails(t *testing.T) {
	if summarize(strings.NewReader("FAIL\n"), io.Discard) {
		t.Error("it passes")
	}
}
