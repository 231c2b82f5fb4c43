package main_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

// startWithSlowBuild starts a project in which the first build of the function slow ends when finish is called.
func startWithSlowBuild(t *testing.T, others string) (p *program, finish func(exitCode string)) {
	t.Helper()
	cache := t.TempDir()
	p = newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+languagePath(t), "HOME="+cache, "XDG_CACHE_HOME="+cache,
		"NODE_DISABLE_COMPILE_CACHE=1")
	for _, dir := range []string{"slow", "quick", "library"} {
		if err := os.Mkdir(filepath.Join(p.Dir, dir), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	p.Write("stack.yaml", `functions:
  quick: {lang: bash-streaming, handler: quick}
  slow: {lang: node, handler: slow, annotations: {weir/hold-timeout: 30s}}
`+others)
	p.Write("quick/handler.sh", "printf quick")
	p.Write("slow/handler.js", `module.exports = async (event, context) => context.status(200).succeed("slow")`)
	p.Write("library/package.json", `{"name": "library", "version": "1.0.0"}`)
	p.Write("gate", "")
	script := fmt.Sprintf("while code=$(cat %s/gate); do test -z $code || exit $code; sleep 0.1; done", p.Dir)
	p.Write("slow/package.json", fmt.Sprintf(`{"dependencies": {"library": "file:%s/library"}, "scripts": {"preinstall": %q}}`, p.Dir, script))
	p.Args = []string{"up"}
	p.Launch().Ready()
	return p, func(exitCode string) { p.Write("gate", exitCode) }
}

//test:slow
func TestUpServesOthersDuringAFirstBuild(t *testing.T) {
	t.Parallel()
	p, finish := startWithSlowBuild(t, "")
	id := p.submitAccepted("slow", "")
	wait := p.startGet("/function/slow")
	p.waitResponse("/function/quick", "", "quick")
	p.waitDescriptionOf("slow", "Building")
	finish("0")
	if status := wait(); status != http.StatusOK {
		t.Errorf("the request that has waited got %d", status)
	}
	if call := p.waitEnded(id); call.State != storage.StateSucceeded || call.Attempts != 1 {
		t.Errorf("got %+v", call)
	}
}

//test:slow
func TestCallsOutlastAFailedFirstBuild(t *testing.T) {
	t.Parallel()
	p, finish := startWithSlowBuild(t, "")
	id := p.submitAccepted("slow", "")
	p.waitDescriptionOf("slow", "Building")
	finish("1")
	p.WaitLog("slow | not built: npm install")
	p.Until("the function is gone", func() bool { return p.get("/system/function/slow").StatusCode == http.StatusNotFound })
	p.Write("slow/package.json", "{}")
	if call := p.waitEnded(id); call.State != storage.StateSucceeded {
		t.Errorf("got %+v", call)
	}
}

//test:slow
func TestInvalidSettingOfABuildBlocksNoOtherFunction(t *testing.T) {
	t.Parallel()
	p, finish := startWithSlowBuild(t, "  wrong: {lang: bash-streaming, handler: quick, environment: {exec_timeout: soon}}\n")
	p.WaitLog("wrong | not built: stack.yaml:4: wrong: exec_timeout")
	finish("0")
	p.waitResponse("/function/slow", "", "slow")
}

//test:slow
func TestUpStopsDuringAFirstBuild(t *testing.T) {
	t.Parallel()
	p, _ := startWithSlowBuild(t, "")
	p.submitAccepted("slow", "")
	p.waitDescriptionOf("slow", "Building")
	p.stopGracefully()
}

func (p *program) waitDescriptionOf(name, text string) {
	p.t.Helper()
	p.Until("the description of "+name+" has "+text, func() bool { return strings.Contains(p.get("/system/function/"+name).text, text) })
}
