package main_test

import (
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// TestUpSecrets: a function finds the files of .secrets/ that it lists, and no others.
func TestUpSecrets(t *testing.T) {
	t.Parallel()
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+os.Getenv("PATH"))
	p.Write("project/.secrets/key", "plum-tree ")
	p.Write("project/.secrets/other", "pear-tree ")
	p.Write("project/outside", "fig-tree ")
	p.Write("project/handler.sh", `cat "${WEIR_SECRETS_DIR:-/missing}"/* function/.secrets/* 2>/dev/null; printf end`)
	const stack = `functions:
  some: {lang: bash-streaming, handler: ., secrets: [key, key, late, ../outside]}
  none: {fprocess: sh handler.sh}
  own: {fprocess: printenv WEIR_SECRETS_DIR, secrets: [key], environment: {WEIR_SECRETS_DIR: /mine}}
`
	p.Write("project/stack.yaml", stack)
	p.Args = []string{"up", "-f", "project/stack.yaml"}
	p.Launch().Ready()
	p.waitResponse("/function/some", "", "plum-tree end")
	p.waitResponse("/function/none", "", "end")
	p.get("/function/own").check(t, http.StatusOK, "/mine")
	p.WaitLog("some.secrets: project/.secrets/late: no such file")
	p.WaitLog("some.secrets: ../outside is not the name of a file")

	p.Write("project/.secrets/late", "lime-tree ")
	p.waitResponse("/function/some", "", "plum-tree lime-tree end")
	p.Write("project/stack.yaml", strings.Replace(stack, "sh handler.sh", "sh handler.sh, secrets: [other]", 1))
	p.waitResponse("/function/none", "", "pear-tree end")
	if log := p.FinalLog(); strings.Contains(log, "-tree") {
		t.Errorf("the log shows a secret:\n%s", log)
	}
}
