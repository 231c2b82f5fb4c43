package main_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// receivedCallback is what a receiver has got.
type receivedCallback struct{ state, status, body string }

// newCallbackReceiver answers with the status, and passes on the callbacks that it accepts.
func newCallbackReceiver(t *testing.T, status *atomic.Int64) (url string, accepted <-chan receivedCallback) {
	all := make(chan receivedCallback, 10)
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if code := int(status.Load()); code != 0 {
			w.WriteHeader(code)
			return
		}
		all <- receivedCallback{r.Header.Get("X-Weir-State"), r.Header.Get("X-Function-Status"), string(body)}
	}))
	t.Cleanup(receiver.Close)
	return receiver.URL, all
}

func (p *program) waitCallback(accepted <-chan receivedCallback) receivedCallback {
	p.t.Helper()
	p.Until("a callback arrives", func() bool { return len(accepted) > 0 })
	return <-accepted
}

//test:slow
func TestCallbackHasTheWholeResponseOrAnError(t *testing.T) {
	t.Parallel()
	url, accepted := newCallbackReceiver(t, new(atomic.Int64))
	p := startAsync(t, "functions: {f: {fprocess: sh f.sh}}", "WEIR_CALLBACK_ALLOW=127.0.0.1")
	p.Write("f.sh", `head -c "$(cat)" /dev/zero`)
	c := newTerminal(t, p.Dir)

	largest := p.waitEnded(p.submitAccepted("f", "1048576", "X-Callback-Url: "+url))
	if got := p.waitCallback(accepted); got.state != "succeeded" || len(got.body) != 1<<20 || len(largest.Result.Body) != 1<<20 {
		t.Errorf("%s: the callback has %d bytes, and the result %d", got.state, len(got.body), len(largest.Result.Body))
	}

	failed := p.submitAccepted("f", "1048577", "X-Callback-Url: "+url)
	if got := p.waitCallback(accepted); got.state != "failed" || got.status != "502" || !strings.HasPrefix(got.body, "the response has 1048577 bytes") {
		t.Errorf("%.200q", got)
	}
	p.waitEnded(failed)
	c.run("calls show "+failed, 0, `^State: +failed`, `^Reason: +size: .*raise WEIR_ASYNC_RESULT_SIZE`, `^Attempts: +1 `)

	unstored := p.waitEnded(p.submitAccepted("f", "1048577"))
	if r := unstored.Result; unstored.State != storage.StateSucceeded || !r.Cut || r.Body != nil {
		t.Errorf("without a callback, the call is %s, with %d of %d bytes", unstored.State, len(r.Body), r.Size)
	}
	c.run("calls show --result "+unstored.ID, 1, "too large to be stored: raise WEIR_ASYNC_RESULT_SIZE")

	p.stopGracefully()
	p.Env = append(p.Env, "WEIR_ASYNC_MAX_BODY=2Mi")
	p.Launch().Ready()
	p.waitStore()
	c.run("calls retry "+failed, 0)
	if got := p.waitCallback(accepted); got.state != "succeeded" || len(got.body) != 1<<20+1 {
		t.Errorf("after the retry, the call is %s, and the callback has %d bytes", got.state, len(got.body))
	}
}

//test:slow
func TestFailedCallbackIsSentAgainWithoutItsCall(t *testing.T) {
	t.Parallel()
	var status atomic.Int64
	status.Store(http.StatusNotFound)
	url, accepted := newCallbackReceiver(t, &status)
	requests := newRequestLog(t)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "f", requests, nil, nil), "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_CALLBACK_ATTEMPTS=1")
	c := newTerminal(t, p.Dir)
	id := p.submitAccepted("f?status=400&size=7", "", "X-Callback-Url: "+url+"/hook?key=secret") // so the call is a dead letter too

	letter := ""
	for _, next := range []int64{http.StatusNotFound, 0} {
		letter = p.waitCall(id, "has a new dead callback", func(c storage.Call) bool {
			return c.Callback != nil && c.Callback.DeadLetter != "" && c.Callback.DeadLetter != letter
		}).Callback.DeadLetter
		if all := p.deadLetters(); len(all) != 2 || all[1].ID != letter || all[1].CallbackOf != id || all[1].Path != url+"/hook" {
			t.Fatalf("%+v", all)
		}
		c.run("calls --failed f", 0, letter+`.*callback: attempts: the receiver answered 404`)
		c.run("calls show "+id, 0, "weir calls retry "+letter)
		if shown := p.get("/system/dead-letters/"+letter).text + c.run("calls show "+letter, 0); strings.Contains(shown, "secret") {
			t.Errorf("the key of the receiver is shown: %s", shown)
		}
		status.Store(next)
		c.run("calls retry "+letter, 0, id)
	}
	if got := p.waitCallback(accepted); got.status != "400" || len(got.body) != 7 {
		t.Errorf("%q", got)
	}
	p.waitCall(id, "has its callback delivered", func(c storage.Call) bool { return c.Callback.State == storage.StateSucceeded })
	if runs, letters := len(entriesOf(requests.read(), id, eventStarted)), len(p.deadLetters()); runs != 1 || letters != 1 {
		t.Errorf("the function has run %d times, and has %d dead letters", runs, letters)
	}
}

//test:slow
func TestRetryOfACallDropsTheCallbackOfItsFailure(t *testing.T) {
	t.Parallel()
	var status atomic.Int64
	status.Store(http.StatusNotFound)
	url, accepted := newCallbackReceiver(t, &status)
	p := startAsync(t, "functions:\n"+loggingFunction(t, "f", newRequestLog(t), nil, nil), "WEIR_CALLBACK_ALLOW=127.0.0.1", "WEIR_CALLBACK_ATTEMPTS=1")
	id := p.submitAccepted("f?status=400", "", "X-Callback-Url: "+url)
	p.waitCall(id, "has a dead callback", func(c storage.Call) bool { return c.Callback != nil && c.Callback.DeadLetter != "" })
	status.Store(0)
	newTerminal(t, p.Dir).run("calls retry --all f", 0, "^1 failed call")
	p.waitCallback(accepted)
	if all := p.deadLetters(); len(all) != 1 || all[0].Resent != id {
		t.Errorf("want only the new call: %+v", all)
	}
}

func TestResultIsReadableAsItIsLabeled(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions: {f: {fprocess: sh f.sh, environment: {cgi_response: true}}}", "WEIR_CALLBACK_ALLOW=127.0.0.1")
	p.Write("f.sh", `case "$HTTP_ACCEPT_ENCODING" in
		*gzip*) printf 'Content-Type: text/plain\nContent-Encoding: gzip\n\n'; echo hello | gzip;;
		*) printf 'Content-Type: text/plain\n\nhello';; esac`)
	if r := p.waitEnded(p.submitAccepted("f", "", "Accept-Encoding: gzip")).Result; string(r.Body) != "hello" || r.ContentEncoding != "" {
		t.Errorf("%+v", r)
	}
	url, accepted := newCallbackReceiver(t, new(atomic.Int64))
	packed := p.waitEnded(p.submitAccepted("f", "", "Accept-Encoding: gzip", "X-Callback-Url: "+url))
	if got := p.waitCallback(accepted); packed.Result.ContentEncoding != "gzip" || got.body != string(packed.Result.Body) {
		t.Errorf("%+v, and the callback has %q", packed.Result, got.body)
	}
	newTerminal(t, p.Dir).run("calls show --result "+packed.ID, 0, "^hello$")
}
