package main_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"
)

func newKey(t *testing.T) (key, hash string) {
	var made struct{ Key, Hash string }
	if err := json.Unmarshal([]byte(newTerminal(t, t.TempDir()).run("key -o json", 0)), &made); err != nil {
		t.Fatal(err)
	}
	return made.Key, made.Hash
}

func (p *program) getWithKey(path, key string) result { return p.get(path, "X-Api-Key: "+key) }

//test:slow
func TestKeysRotateAndCommandsWork(t *testing.T) {
	t.Parallel()
	old, oldHash := newKey(t)
	next, nextHash := newKey(t)
	stack := func(hashes string) string {
		return "functions:\n  f:\n    fprocess: sh -c 'echo $PPID $Http_X_Api_Key'\n    annotations: {weir/keys: '" + hashes + "'}\n"
	}
	p := startAsync(t, stack(oldHash))
	first := p.getWithKey("/function/f", old)
	first.check(t, http.StatusOK, old)
	c := newTerminal(t, p.Dir)
	c.stdin = "a\n"
	c.run("calls submit f -H Authorization:own", 1, "f.default needs a valid key .* add -H")
	c.run("calls submit f -H X-Api-Key:"+old, 0)
	c.run("wake f", 0)
	c.run("status", 0, `^f .* 1 request without a key refused`)

	p.replaceStack(stack(oldHash + ", " + nextHash))
	p.Until("the next key works", func() bool { return strings.Contains(p.getWithKey("/function/f", next).text, next) })
	p.replaceStack(stack(nextHash))
	p.Until("the old key does not", func() bool { return !strings.Contains(p.getWithKey("/function/f", old).text, old) })
	p.getWithKey("/function/f", next).check(t, http.StatusOK, strings.Replace(first.text, old, next, 1))
}

//test:slow
func TestSubmitUsesThePassword(t *testing.T) {
	t.Parallel()
	const command = `fprocess: "sh -c 'echo got $Http_Authorization.'"`
	p := startAsync(t, "functions:\n  open: {"+command+"}\n  f: {"+command+", annotations: {weir/keys: none}}\n", "WEIR_HOSTS=weir.test")
	c := newTerminal(t, p.Dir)
	c.stdin = "a\n"
	c.run("calls submit f", 0, `got \.`)
	c.run("calls submit open -H X-Callback-Url:http://weir.test/async-function/f", 0, `got \.`)
	c.run("calls submit open -H Authorization:own", 0, `got own\.`)
}

//test:slow
func TestMistakeInKeysClosesAndHides(t *testing.T) {
	t.Parallel()
	key, _ := newKey(t)
	mistakes := []string{"annotations: {weir/keys: KEY}", "annotations: {weir/keys: }", "labels: {Weir/Key: KEY}", "annotations: {weir/api-key: KEY}",
		"annotations: {weir/keys KEY}", "annotations: {weir.io/keys: KEY}", "annotations: {weir/kye: KEY}", "annotations: {weir/keys: none,KEY}",
		"annotations: {weir/keys: [KEY]}", "annotations: {weir/keys:KEY}", "environment: {weir/keys: KEY}", "annotations: {weir/keys: 'none,KEY'}"}
	stack := "functions:\n  open: {fprocess: cat, environment: {WEIR_KEYS: a, path: weir/keys}, labels: {keys: b}}\n"
	for i, mistake := range mistakes {
		stack += fmt.Sprintf("  f%d: {fprocess: cat, %s}\n", i, strings.Replace(mistake, "KEY", key, 1))
	}
	p := startLocal(t, stack)
	c := newTerminal(t, p.Dir)
	p.get("/function/open").check(t, http.StatusOK)
	for i := range mistakes {
		p.getWithKey(fmt.Sprint("/function/f", i), key).check(t, http.StatusUnauthorized)
		c.run(fmt.Sprint("status f", i), 0, "^Access: .*closed by a mistake in weir/keys", "^Rejected settings")
	}
	p.replaceStack("functions:\n  f:\n    annotations:\n      weir/keys:" + key + "\n")
	p.WaitLog("a colon needs a space")
	if all := c.run("status -o json", 0) + p.Log.String(); strings.Contains(all, key) {
		t.Errorf("the key is in:\n%s", all)
	}
	c.run("run --keys "+key+" cat", 2, `--keys "\(hidden\)": expected the hash`)
	c.run("run --keys= cat", 2, "expected the hash")
}

//test:slow
func TestRunWithKeys(t *testing.T) {
	t.Parallel()
	key, hash := newKey(t)
	p := newRun(t, "--mode", "streaming", "--keys", hash, "cat").launchRun()
	p.get("/function/f").check(t, http.StatusUnauthorized)
	p.getWithKey("/function/f", key).check(t, http.StatusOK)
}

//test:slow
func TestCallbackNeedsAKeyOfItsReceiver(t *testing.T) {
	t.Parallel()
	key, hash := newKey(t)
	locked := func(name string) string {
		return fmt.Sprintf("  %s: {fprocess: sh -c 'echo %[1]s got $Http_X_Call_Id$Http_X_Weir_Caller. >&2', annotations: {weir/keys: '%s'}}\n", name, hash)
	}
	const to = "X-Callback-Url: http://weir.test/async-function/"
	stack := "functions:\n  open: {fprocess: cat}\n  chain: {fprocess: cat, environment: {cgi_response: true}}\n" + locked("locked")
	p := startAsync(t, stack, "WEIR_HOSTS=weir.test")
	r, err := p.do(http.MethodPost, "/async-function/open", nil, to+"locked")
	if err != nil {
		t.Fatal(err)
	}
	r.check(t, http.StatusForbidden, "also needs a key")
	for who, header := range map[string]string{"owner": "X-Api-Key: " + key, "stranger": "X-Weir-Caller: password"} {
		p.waitEnded(p.submitAccepted("chain", "Status: 200\nX-Weir-Caller: password\n"+to+"locked\n\n", to+"open", header, "X-Call-Id: "+who))
		p.waitEnded(p.submitAccepted("open", "", to+"later", header, "X-Call-Id: "+who))
	}
	p.replaceStack(stack + locked("later"))
	for _, text := range []string{"locked got owner.", "later got owner.", `"callback given up" call_id=stranger`, "function=later.default call_id=stranger"} {
		p.WaitLog(text)
	}
	if strings.Contains(p.Log.String(), "got stranger") {
		t.Error("a callback without a key has run")
	}
}

func (p *program) replaceStack(text string) {
	p.Write("stack.yaml", text)
	p.Signal(syscall.SIGHUP)
}
