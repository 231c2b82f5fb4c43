package main_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// TestUpdateLosesNothing: all that a released version has stored opens, also if the first starts of this version
// are killed.
//
//test:slow
func TestUpdateLosesNothing(t *testing.T) {
	t.Parallel()
	paths, _ := filepath.Glob(filepath.Join(fixtureDir, "*.zip"))
	for format := 1; format <= storage.FormatVersion; format++ {
		if !slices.ContainsFunc(paths, func(path string) bool { return strings.Contains(path, fmt.Sprintf("format%d-", format)) }) {
			t.Errorf("%s has no fixture of format %d", fixtureDir, format)
		}
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".zip"), func(t *testing.T) {
			t.Parallel()
			t.Run("at once", func(t *testing.T) { checkUpdate(t, path, false) })
			if strings.Contains(path, "-directory-") { // package jetstream interrupts the update of external servers
				t.Run("interrupted", func(t *testing.T) { checkUpdate(t, path, true) })
			}
		})
	}
}

func checkUpdate(t *testing.T, path string, interrupted bool) {
	f, dir := unpackFixture(t, path)
	server := startFixtureServer(t, f.Port, true)
	p, nats := newFixtureWeir(t, f, dir)
	if interrupted {
		killWhileOpening(p)
	}
	p.Launch().Ready()
	p.waitStore()
	for _, c := range f.Calls {
		c.checkOpens(p, server, f.Port)
	}
	if letters := p.deadLetters(); len(letters) > 0 {
		t.Errorf("new dead letters: %+v", letters)
	}
	for name := range fixtureFunctions {
		if call := p.waitEnded(p.submitAccepted(name+"/new", "")); call.State != storage.StateSucceeded {
			t.Errorf("a new call of %s: %+v", name, call)
		}
	}
	if nats != nil && strings.Contains(path, "format1-") {
		p.WaitLog("replaced the empty stream")
		p.waitEnded(p.submitAccepted("queued/after-replacement", ""))
	}
}

// killWhileOpening kills weir several times, each time later, in the milliseconds in which it opens its store.
func killWhileOpening(p *program) {
	for n := range 6 {
		p.Launch().WaitListening()
		time.Sleep(rand.N(time.Millisecond << n))
		p.Kill()
	}
}

// checkOpens checks the call after the update, when all requests to the server succeed.
func (c *storedCall) checkOpens(p *program, server *fixtureServer, port int) {
	t := p.t
	call := p.waitCall(c.ID, "and its callback have ended", func(call storage.Call) bool {
		return call.State.Ended() && (call.Callback == nil || call.Callback.State.Ended())
	})
	_, ran := server.request(c.Path)
	switch c.Function {
	case "succeeded", "dead":
		if ran {
			t.Errorf("%s had ended, and ran again", c.Path)
		}
		checkKeepsFields(t, c.Path, c.Status, p.get("/async-call/"+c.ID).text)
	default:
		c.checkRequest(t, server)
		if call.State != storage.StateSucceeded || call.CallID != c.CallID || !bytes.Equal(call.Result.Body, reversed(c.Body)) || c.Function == "retrying" && call.Attempts < 2 {
			t.Errorf("%s: %+v", c.Path, call)
		}
	}
	if c.Receiver != "" {
		c.checkCallback(t, server, call)
	}
	if c.Header.Get("Idempotency-Key") != "" {
		if id, _ := c.send(p, port); id != c.ID {
			t.Errorf("%s: its Idempotency-Key gives the call %s, want %s", c.Path, id, c.ID)
		}
	}
	if c.Function == "dead" {
		checkKeepsFields(t, "dead letter "+c.Path, c.DeadLetter, p.get("/system/dead-letters/"+c.ID).text)
		r := p.request(http.MethodPost, "/system/dead-letters/"+c.ID, "")
		r.check(t, http.StatusAccepted)
		p.waitEnded(strings.TrimPrefix(r.Header.Get("Location"), "/async-call/"))
		c.checkRequest(t, server)
	}
}

func (c *storedCall) checkRequest(t testing.TB, server *fixtureServer) {
	r, ok := server.request(c.Path)
	if !ok {
		t.Errorf("%s did not run", c.Path)
		return
	}
	if r.Method != c.Method || !bytes.Equal(r.body, c.Body) || r.Header.Get("X-Call-Id") != c.CallID || r.Header["X-Callback-Url"] != nil {
		t.Errorf("%s ran as %s with %v and the body %q", c.Path, r.Method, r.Header, r.body)
	}
	for name, values := range c.Header {
		if !slices.Equal(r.Header[name], values) {
			t.Errorf("%s ran with %s: %q, want %q", c.Path, name, r.Header[name], values)
		}
	}
}

func (c *storedCall) checkCallback(t testing.TB, server *fixtureServer, call storage.Call) {
	hadEnded := c.Function == "succeeded" || c.Function == "dead"
	wasPending := hadEnded && c.Receiver == "busy"
	if call.Callback == nil || call.Callback.State != storage.StateSucceeded || strings.Contains(call.Callback.URL, "token") || wasPending && call.Callback.Attempts < 2 {
		t.Errorf("%s has the callback %+v", c.Path, call.Callback)
	}
	r, arrived := server.request(c.callbackPath())
	if want := !hadEnded || wasPending; arrived != want {
		t.Errorf("%s: its callback arrived after the update: %v, want %v", c.Path, arrived, want)
	}
	if !arrived {
		return
	}
	if r.Method != http.MethodPost || !bytes.Equal(r.body, reversed(c.Body)) {
		t.Errorf("callback of %s: %s with the body %q", c.Path, r.Method, r.body)
	}
	for name, want := range map[string][]string{
		"X-Call-Id": {c.CallID}, "X-Function-Name": {c.Function}, "X-Function-Status": {fmt.Sprint(call.Code)}, "X-Weir-State": {string(call.State)},
		"X-Weir-Callbacks": {"1"}, "Content-Type": {"application/x-reversed"}, "X-Result": {"one", "two"},
	} {
		if !slices.Equal(r.Header[name], want) {
			t.Errorf("callback of %s has %s: %q, want %q", c.Path, name, r.Header[name], want)
		}
	}
}

// checkKeepsFields reports fields of a JSON object that have another value after the update. It leaves out the state
// of the callback, which goes on, and what weir hides because it may contain a secret.
func checkKeepsFields(t testing.TB, what string, before []byte, after string) {
	var old, now map[string]any
	if json.Unmarshal(before, &old) != nil || json.Unmarshal([]byte(after), &now) != nil {
		t.Errorf("%s was %s, and is %s", what, before, after)
	}
	delete(old, "callback")
	delete(old, "place") // number has it
	if header, ok := old["header"].(map[string]any); ok {
		delete(header, "X-Callback-Url")
		delete(header, "Content-Length") // bodySize has it
	}
	if url, ok := old["callbackUrl"].(string); ok {
		old["callbackUrl"], _, _ = strings.Cut(url, "?")
	}
	for name, value := range old {
		if !reflect.DeepEqual(now[name], value) {
			t.Errorf("%s: %s was %v, and is %v", what, name, value, now[name])
		}
	}
}
