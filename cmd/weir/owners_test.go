package main_test

import (
	"encoding/base64"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
	"github.com/weir-run/weir/test/support/programtest"
)

//test:slow
func TestCommandsWithAnOwnersKey(t *testing.T) {
	t.Parallel()
	key, hash := newKey(t)
	next, nextHash := newKey(t)
	stack := func(hashes string) string {
		return fmt.Sprintf(`functions:
  echo: {namespace: shop, fprocess: "sh -c 'echo started >&2; echo got $Http_Authorization.'", annotations: {weir/keys: none, weir/owner-keys: [%[1]s]}}
  broken: {fprocess: "false", environment: {mode: serializing}, annotations: {weir/retry-attempts: 1, weir/owner-keys: [%[1]s]}}
  paused: {fprocess: cat, annotations: {weir/stopped: true, weir/owner-keys: [%[1]s]}}
  other: {fprocess: "false", environment: {mode: serializing}, annotations: {weir/retry-attempts: 1}}
  other-paused: {namespace: other, fprocess: cat, annotations: {weir/stopped: true}}
`, hashes)
	}
	dashboard := programtest.FreeAddr(t)
	p := startAsync(t, stack(hash), "WEIR_DASHBOARD_LISTEN="+dashboard)
	failed, othersFailed := p.waitEnded(p.submitAccepted("broken", "my order")).ID, p.waitEnded(p.submitAccepted("other", "")).ID
	waiting, othersWaiting := p.submitAccepted("paused", "", "X-Call-Id: same"), p.submitAccepted("other-paused.other", "", "X-Call-Id: same")
	c := newTerminal(t, t.TempDir(), "WEIR_URL="+p.URL, "WEIR_PASSWORD="+key)

	c.stdin = "a\n"
	shown := c.run("calls submit echo.shop", 0, `got \.`) + c.run("logs echo.shop", 0, "started") + c.run("wake --all", 0, "^echo.shop is") +
		c.run("status", 0, "^broken ", "^echo.shop ", "^paused ") + c.run("status echo -n shop", 0, "^Owners: +1 key") +
		c.run("calls", 0, failed, waiting) + c.run("calls show "+failed, 0, "my order")
	if strings.Contains(shown, "other") {
		t.Errorf("the owner sees another function:\n%s", shown)
	}
	for _, command := range []string{"status", "logs", "wake", "calls", "calls submit", "calls retry --all", "calls cancel --all", "calls delete --all"} {
		c.run(command+" other", 1, `no such function "other"`)
	}
	for _, command := range []string{"calls show", "calls retry", "calls cancel", "calls delete"} {
		c.run(command+" "+othersFailed, 1, "no such call")
	}
	c.run("scale broken 2", 1, "needs weir's password")

	c.run("calls cancel same", 0, "same canceled")
	c.run("calls cancel "+p.submitAccepted("paused", ""), 0, "canceled")
	p.submitAccepted("paused", "")
	c.run("calls cancel --all paused", 0, "^1 call canceled")
	again := strings.Fields(c.run("calls retry "+failed, 0, "queued again as"))
	c.run("calls delete "+p.waitEnded(again[len(again)-1]).ID, 0, "deleted")
	p.waitEnded(p.submitAccepted("broken", ""))
	c.run("calls delete --all broken", 0, "^1 failed call deleted")
	p.waitEnded(p.submitAccepted("broken", ""))
	c.run("calls retry --all", 0, "^1 failed call queued again")
	p.get("/system/dead-letters/"+othersFailed).check(t, http.StatusOK)
	if call, _ := p.status(othersWaiting); call.State != storage.StateQueued {
		t.Errorf("the other function's call is %s", call.State)
	}

	p.replaceStack(stack(nextHash))
	p.Until("the next key works", func() bool { return p.get("/system/namespaces", loginWith(next)).StatusCode == http.StatusOK })
	p.Until("the old key does not", func() bool { return p.get("/system/namespaces", loginWith(key)).StatusCode == http.StatusUnauthorized })
	c.run("status", 1, "has rejected the key: .*weir/owner-keys")

	p.URL = "http://" + dashboard
	overview := p.get("/overview?details=other.default", loginWith(next), "X-Weir-Dashboard: 1")
	overview.check(t, http.StatusOK, `"name":"echo.shop"`, `"owner":true`)
	if strings.Contains(overview.text, "other") {
		t.Errorf("the dashboard shows another function: %s", overview.text)
	}
}

func loginWith(key string) (header string) {
	return "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte("team:"+key))
}

//test:slow
func TestMistakeInOwnerKeysIsHiddenAndClosesNothing(t *testing.T) {
	t.Parallel()
	key, _ := newKey(t)
	valid, validHash := newKey(t)
	mistakes := []string{"annotations: {weir/owner-keys: [KEY, " + validHash + "]}", "annotations: {weir/owner-keys: }", "labels: {Weir/Owner_Key: KEY}",
		"annotations: {weir/owners: KEY}", "annotations: {owner-keys: KEY}", "annotations: {weir/owner-keys KEY}", "annotations: {weir.io/owner-keys: KEY}",
		"annotations: {weir/owner-keys:KEY}", "environment: {weir/owner-keys: KEY}"}
	stack := "functions:\n"
	for i, mistake := range mistakes {
		stack += fmt.Sprintf("  f%d: {fprocess: cat, %s}\n", i, strings.Replace(mistake, "KEY", key, 1))
	}
	p := startLocal(t, stack)
	c := newTerminal(t, p.Dir)
	for i := range mistakes {
		p.get(fmt.Sprint("/function/f", i)).check(t, http.StatusOK)
		c.run(fmt.Sprint("status f", i), 0, "^Rejected settings")
	}
	p.get("/system/function/f0", loginWith(key)).check(t, http.StatusUnauthorized)
	p.get("/system/function/f0", loginWith(valid)).check(t, http.StatusOK)
	if all := c.run("status -o json", 0) + p.Log.String(); strings.Contains(all, key) {
		t.Errorf("the key is in:\n%s", all)
	}
	c.run("key --owner", 0, "^  weir/owner-keys: sha256:")
}
