package main_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

func pipelineBlock(t *testing.T, text string) string {
	t.Helper()
	return guideBlock(t, "pipelines.md", text)
}

// guideBlock returns the first block of code in a guide that contains a text.
func guideBlock(t *testing.T, guide, text string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/guides/" + guide)
	if err != nil {
		t.Fatal(err)
	}
	for _, block := range regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(block[1], text) {
			return block[1]
		}
	}
	t.Fatalf("%s has no block with %q", guide, text)
	return ""
}

// startPipelineGuide starts weir up with a stack and the handler of the guide.
func startPipelineGuide(t *testing.T, stack string) (*program, terminal) {
	t.Helper()
	p := newProgram(t, "WEIR_FWATCHDOG="+programtest.BuildFwatchdog(t), "PATH="+languagePath(t))
	p.Args = []string{"up"}
	p.Write("stack.yaml", stack)
	p.Write("stages/handler.py", pipelineBlock(t, "def handle"))
	p.Launch().Ready()
	p.waitStore()
	return p, newTerminal(t, p.Dir)
}

//test:slow
func TestPipelineGuideThreeStages(t *testing.T) {
	t.Parallel()
	p, c := startPipelineGuide(t, pipelineBlock(t, "./stages"))
	command := regexp.MustCompile(`printf '(.*)' \| weir (.*)`).FindStringSubmatch(pipelineBlock(t, "printf"))
	c.stdin = strings.ReplaceAll(command[1], `\n`, "\n")
	c.run(command[2], 0)
	for line := range strings.Lines(pipelineBlock(t, "saved 4")) {
		p.waitOutput(c, "logs save", strings.TrimSpace(line))
	}
	p.waitOutput(c, "calls --failed", "square")
}

//test:slow
func TestPipelineGuideWaitsForRoom(t *testing.T) {
	t.Parallel()
	var requests atomic.Int64
	fullOnce := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if requests.Add(1) == 1 {
			w.Header().Set("Retry-After", "0")
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	defer fullOnce.Close()
	p, _ := startPipelineGuide(t, "functions: {split: {lang: python3-http, handler: ./stages, environment: {WEIR_GATEWAY_URL: '"+fullOnce.URL+"'}}}")
	if call := p.waitEnded(p.submitAccepted("split", "2")); call.Code != http.StatusOK || call.Attempts != 1 || requests.Load() != 2 {
		t.Errorf("%+v after %d requests, want one attempt with two", call, requests.Load())
	}
}

//test:slow
func TestPipelineGuideSynchronousCall(t *testing.T) {
	t.Parallel()
	_, c := startPipelineGuide(t, pipelineBlock(t, "enrich:"))
	c.stdin = strings.Repeat("word\n", 10)
	if out := c.run("calls submit enrich", 0); strings.Count(out, `"attempts":1,"response":"WORD"`) != 10 {
		t.Errorf("want ten results after one attempt each:\n%s", out)
	}
}
