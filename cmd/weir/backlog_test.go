package main_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// startBacklog starts weir with the functions f and other, which run one call at a time. Status 500 is retried after
// an hour, and 400 makes a dead letter.
func startBacklog(t *testing.T) (*program, terminal) {
	t.Helper()
	requests, annotations := newRequestLog(t), []string{`weir/max: "1"`, `weir/async-concurrency: "1"`, `weir/retry-min-wait: 1h`, `weir/retry-max-wait: 1h`}
	p := startAsync(t, "functions:\n"+loggingFunction(t, "f", requests, nil, annotations)+loggingFunction(t, "other", requests, nil, annotations))
	return p, newTerminal(t, p.Dir)
}

func (p *program) submitAndWait(path, body string, state storage.State) string {
	p.t.Helper()
	id := p.submitAccepted(path, body)
	p.waitCall(id, "is "+string(state), func(c storage.Call) bool { return c.State == state })
	return id
}

func (p *program) waitOutput(c terminal, line, pattern string) {
	p.t.Helper()
	p.Until("weir "+line+" shows "+pattern, func() bool { return regexp.MustCompile("(?m)" + pattern).MatchString(c.run(line, 0)) })
}

//test:slow
func TestStatusShowsProgress(t *testing.T) {
	t.Parallel()
	p, c := startBacklog(t)
	p.submitAndWait("other?status=400", "", storage.StateFailed)
	p.submitAndWait("f?status=400", "", storage.StateFailed)
	p.submitAndWait("f?status=500", "", storage.StateRetrying)
	p.waitOutput(c, "status f", `^Async calls: +0 queued, 0 running, 1 retrying, 1 dead; see weir calls f --failed$`)
	p.submitAndWait("f", "", storage.StateSucceeded)
	p.submitAndWait("f?ms=600000", "", storage.StateRunning)
	p.submitMany(5, "f")
	p.waitOutput(c, "status f", `^Async calls: +5 queued, 1 running, 1 retrying, 1 dead`)
	c.run("status f", 0, `^Rate: +[\d.]+ calls end per second$`, `^Time left: +about \w+$`)
	c.run("status f -o json", 0, `"calls": \{\s+"queued": 5,`, `"secondsLeft": \d`)
}

//test:slow
func TestShowHasTheRequestBehindThePassword(t *testing.T) {
	t.Parallel()
	p, c := startBacklog(t)
	const body, shown = "secret\x1b[2J\u009b\nrecord\n", `^Request body: +secret\\x1b\[2J\\u009b\\nrecord$`
	for _, id := range []string{
		p.submitAndWait("f/secret?status=400&size=1", body, storage.StateFailed), // or the response repeats the path
		p.submitAndWait("f/secret?ms=600000", body, storage.StateRunning),
		p.submitAndWait("f/secret?ms=1", body, storage.StateQueued),
	} {
		c.run("calls show "+id, 0, `^Request: +POST /secret\?\S+$`, shown)
		c.run("calls show -o json "+id, 0, `"state": `, `"path": "/secret\?`)
		if text := p.get("/async-call/" + id).text; strings.Contains(text, "/secret") || strings.Contains(text, "c2VjcmV0") {
			t.Errorf("without the password: %s", text)
		}
		p.get("/system/async-calls/"+id, "Authorization: none").check(t, http.StatusUnauthorized)
	}
	c.run("calls show "+p.submitAccepted("f", "x"+strings.Repeat("ä", 2000)), 0, `^Request body: +xä{511}\.\.\. \(4001 bytes\)$`)
	c.run("calls show "+p.submitAccepted("f", "\x00\xff"), 0, `^Request body: +2 bytes, not text`)
}

//test:slow
func TestCancelAllAndDeleteAll(t *testing.T) {
	t.Parallel()
	p, c := startBacklog(t)
	otherDead := p.submitAndWait("other?status=400", "", storage.StateFailed)
	otherRunning := p.submitAndWait("other?ms=600000", "", storage.StateRunning)
	p.submitAndWait("f?status=400", "", storage.StateFailed)
	open := []string{p.submitAndWait("f?status=500", "", storage.StateRetrying), p.submitAndWait("f?ms=600000", "", storage.StateRunning)}
	queued, _ := p.submitMany(600, "f?ms=600000")

	c.run("calls cancel --all", 2, `--all NAME`)
	c.run("calls delete --all f other", 2, `--all NAME`)
	c.run("calls cancel --all othr", 1, `did you mean other\?`)
	for _, route := range []string{"/system/async-calls", "/system/dead-letters"} {
		p.request(http.MethodDelete, route+"?function=f", "").check(t, http.StatusBadRequest, "through")
		p.request(http.MethodDelete, route+"?through=999", "").check(t, http.StatusBadRequest, "function=NAME")
		p.request(http.MethodDelete, route+"?function=f&through=999", "", "Authorization: none").check(t, http.StatusUnauthorized)
	}
	c.run("calls cancel --all f", 0, `\A602 calls canceled$`)
	for _, id := range append(open, queued...) {
		if call, _ := p.status(id); call.State != storage.StateFailed || call.Reason != "cancelled" || call.Ended.IsZero() {
			t.Fatalf("%+v", call)
		}
	}
	c.run("calls cancel --all f", 0, `\A0 calls canceled$`)
	c.run("calls delete --all f", 0, `\A1 failed call deleted$`)
	c.run("calls -o json f", 0, `\A\[\]$`)
	c.run("calls other", 0, `^`+otherDead+` +other +failed`, `^`+otherRunning+` +other +running`)
	p.submitAndWait("f", "", storage.StateSucceeded)

	// Calls outlive their function.
	c.run("calls cancel --all other", 0, `\A1 call canceled$`)
	p.stopGracefully()
	p.Write("stack.yaml", "functions: {}\n")
	p.Launch().Ready()
	p.waitStore()
	c.run("calls delete --all other", 0, `\A1 failed call deleted$`)
}
