package api

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/dispatch"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

// fakeAsync is an Async that records its calls and returns err.
type fakeAsync struct {
	AsyncQueue // for the methods that no test calls

	mu        sync.Mutex
	messages  []*storage.Message
	keys      []string
	calls     []string
	duplicate bool
	err       error
	letters   []queue.DeadLetter
}

// fakeID is the ID of all calls of a fakeAsync.
var fakeID = storage.ID{Nonce: storage.Nonce{1, 2, 3}, Seq: 36}

// undecodableID is the ID of a dead letter that cannot be sent again.
var undecodableID = storage.ID{Nonce: storage.Nonce{4}, Seq: 37}

func (*fakeAsync) ReportProgress(string, func() (string, error)) error { return storage.ErrNotFound }

func (a *fakeAsync) record(format string, args ...any) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.calls = append(a.calls, fmt.Sprintf(format, args...))
	return a.err
}

// TakeCalls returns the calls since the last TakeCalls, without Submit.
func (a *fakeAsync) TakeCalls() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	calls := strings.Join(a.calls, "; ")
	a.calls = nil
	return calls
}

func (a *fakeAsync) fail(err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.err = err
}

func (a *fakeAsync) RequestPreview(_ context.Context, id storage.ID) (queue.RequestPreview, error) {
	return queue.RequestPreview{}, a.record("Request %s", id)
}

func (a *fakeAsync) Submit(_ context.Context, m *storage.Message, key string) (storage.ID, bool, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.messages, a.keys = append(a.messages, m), append(a.keys, key)
	return fakeID, a.duplicate, a.err
}

// takeMessages returns the submitted messages since the last takeMessages.
func (a *fakeAsync) takeMessages() []*storage.Message {
	a.mu.Lock()
	defer a.mu.Unlock()
	messages := a.messages
	a.messages, a.keys = nil, nil
	return messages
}

// takeMessage returns the only submitted message.
func (a *fakeAsync) takeMessage(t *testing.T) *storage.Message {
	t.Helper()
	messages := a.takeMessages()
	if len(messages) != 1 {
		t.Fatalf("%d messages", len(messages))
	}
	return messages[0]
}

func (a *fakeAsync) LookUpCall(_ context.Context, id storage.ID) (storage.Call, error) {
	return storage.Call{ID: id.String(), State: storage.StateRunning}, a.record("status %s", id)
}

func (a *fakeAsync) Cancel(_ context.Context, id storage.ID) (storage.Call, error) {
	return storage.Call{ID: id.String(), State: storage.StateFailed, Reason: "cancelled"}, a.record("cancel %s", id)
}

func (a *fakeAsync) CancelByCallID(_ context.Context, callID string) (storage.Call, error) {
	return storage.Call{CallID: callID, State: storage.StateFailed, Reason: "cancelled"}, a.record("search %s", callID)
}

func (a *fakeAsync) DeadLetters(_ context.Context, ref function.Ref, after uint64, n int) (queue.DeadLetterPage, error) {
	page := queue.DeadLetterPage{DeadLetters: append([]queue.DeadLetter{}, a.letters[:min(n, len(a.letters))]...)}
	if len(page.DeadLetters) == n {
		page.Next = page.DeadLetters[n-1].Number
	}
	return page, a.record("letters %s %d %d", ref, after, n)
}

func (a *fakeAsync) ReserveRead(context.Context, queue.Read) (*memory.Reservation, error) {
	return &memory.Reservation{Account: memory.New(memory.Config{}).NewAccount(memory.Read)}, nil
}

func (a *fakeAsync) DeadLetter(_ context.Context, id storage.ID) (queue.DeadLetter, error) {
	return queue.DeadLetter{Call: storage.Call{ID: id.String(), State: storage.StateDead}, Number: 9, Body: []byte("x")}, a.record("letter %s", id)
}

func (*fakeAsync) Calls(context.Context, function.Ref, uint64, int) (queue.CallPage, error) {
	return queue.CallPage{}, nil
}

func (a *fakeAsync) ResendDeadLetter(_ context.Context, id storage.ID) (storage.ID, error) {
	if id == undecodableID {
		return storage.ID{}, queue.ErrUndecodable
	}
	return storage.ID{Nonce: id.Nonce, Seq: id.Seq + 1}, a.record("resend %s", id)
}

func (a *fakeAsync) DeleteDeadLetter(_ context.Context, id storage.ID) error {
	return a.record("delete %s", id)
}

func (*fakeAsync) CheckCallback(url string, _ function.Caller) error {
	if !strings.HasPrefix(url, "http") {
		return errors.New("expected http:// or https://")
	}
	return nil
}

func (*fakeAsync) CallbackFunction(string) (ref function.Ref, own bool) { return ref, false }

// opened returns a Config.Async for a queue that is open.
func opened(q AsyncQueue) func(context.Context) (AsyncQueue, error) {
	return func(context.Context) (AsyncQueue, error) { return q, nil }
}

func newAsyncFixture(t testing.TB, change func(*testConfig)) (*apiFixture, *fakeAsync) {
	async := &fakeAsync{}
	a := newAPIFixture(t, func(c *testConfig) {
		c.Async = opened(async)
		if change != nil {
			change(c)
		}
	})
	return a, async
}

func TestNoQueue(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, c := range [][2]string{{"POST", "/async-function/echo/x"}, {"GET", "/async-call/" + fakeID.String()},
		{"GET", "/system/dead-letters"}, {"GET", "/system/dead-letters/" + fakeID.String()}} {
		rec := a.request(c[0], c[1], "body", withPassword)
		if rec.Code != 503 || !strings.Contains(rec.Body.String(), "WEIR_DATA_DIR") {
			t.Errorf("%s: %d %s", c, rec.Code, rec.Body)
		}
	}
}

func TestSubmit(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	before := time.Now()
	rec := a.request("PATCH", "/async-function/echo.far//a%2Fb/?y=%20&y", "the \x00 body", func(r *http.Request) {
		r.Host, r.RemoteAddr = "some.host:81", "192.0.2.7:55"
		r.Header = http.Header{
			"X-Many": {"one", "", "two"}, "Authorization": {"Bearer x"}, "X-Callback-Url": {"http://cb/x"},
			"X-Forwarded-For": {"10.1.1.1", "10.1.1.2"}, "Traceparent": {"00-1-2-3"}, "X-Call-Id": {"mine.1"},
			"Connection": {"keep-alive, X-Private", "Upgrade"}, "X-Private": {"p"}, "Upgrade": {"websocket"}, "Keep-Alive": {"5"},
			"Te": {"trailers"}, "Trailer": {"X-End"}, "Expect": {"100-continue"}, "Transfer-Encoding": {"chunked"},
			"Proxy-Authorization": {"Basic x"}, "Proxy-Connection": {"close"}, "Idempotency-Key": {"k:1"},
		}
	})
	if rec.Code != 202 || rec.Body.Len() != 0 {
		t.Fatalf("%d %q", rec.Code, rec.Body)
	}
	h := rec.Header()
	if h.Get("Location") != "/async-call/"+fakeID.String() || h.Get("X-Call-Id") != "mine.1" || h.Get("X-Weir-Duplicate") != "" {
		t.Errorf("response header %v", h)
	}
	if async.keys[0] != "k:1" {
		t.Errorf("key %q", async.keys)
	}
	m := async.takeMessage(t)
	if m.Accepted.Before(before) || h.Get("X-Start-Time") != fmt.Sprint(m.Accepted.UnixNano()) {
		t.Errorf("accepted at %v, X-Start-Time %s", m.Accepted, h.Get("X-Start-Time"))
	}
	m.Accepted = time.Time{}
	want := &storage.Message{
		Function: function.Ref{Name: "echo", Namespace: "far"}, Method: "PATCH", Path: "//a%2Fb/?y=%20&y", Host: "some.host:81",
		Header: http.Header{
			"X-Many": {"one", "", "two"}, "Authorization": {"Bearer x"}, "X-Call-Id": {"mine.1"},
			"X-Forwarded-For": {"10.1.1.1, 10.1.1.2, 192.0.2.7"}, "X-Forwarded-Host": {"some.host:81"}, "Traceparent": {"00-1-2-3"},
			"Idempotency-Key": {"k:1"}, "X-Forwarded-Prefix": {"/function/echo.far"}, "X-Weir-Caller": {"stranger"},
		},
		Body: []byte("the \x00 body"), CallID: "mine.1", Callback: "http://cb/x", Credentials: `["Bearer x"] [] []`,
	}
	if !reflect.DeepEqual(m, want) {
		t.Errorf("stored\n%+v, want\n%+v", m, want)
	}

	// A request without any optional part, to a function without replicas.
	async.duplicate = true
	rec = a.request("GET", "/async-function/asleep", "", nil)
	if rec.Code != 202 || rec.Header().Get("X-Call-Id") != fakeID.CallID() || strings.Contains(rec.Header().Get("X-Call-Id"), fakeID.Nonce.String()) || rec.Header().Get("X-Weir-Duplicate") != "true" || async.keys[0] != "" {
		t.Errorf("%d %v, key %q", rec.Code, rec.Header(), async.keys)
	}
	if m := async.takeMessage(t); m.Method != "GET" || m.Path != "/" || len(m.Body) != 0 || m.CallID != "" {
		t.Errorf("%+v", m)
	}
	if wakes, scales := a.provider.TakeCalls(); wakes != nil || scales != nil {
		t.Errorf("calls of the provider: %v, %v", wakes, scales)
	}
}

func TestInvalidSubmit(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, func(c *testConfig) { c.AsyncMaxBody = 5 })
	header := func(name string, values ...string) func(*http.Request) {
		return func(r *http.Request) { r.Header[name] = values }
	}
	for name, c := range map[string]struct {
		target, body string
		change       func(*http.Request)
		status       int
		text         string
	}{
		"unknown function": {"/async-function/nobody", "", nil, 404, "nobody.fn"},
		"no name":          {"/async-function/", "", nil, 400, ""},
		"callback":         {"/async-function/echo", "", header("X-Callback-Url", "ftp://x"), 400, "X-Callback-Url: expected http"},
		"two callbacks":    {"/async-function/echo", "", header("X-Callback-Url", "http://x", "http://x"), 400, "expected one value"},
		"key":              {"/async-function/echo", "", header("Idempotency-Key", "a b"), 400, "1 to 255"},
		"two keys":         {"/async-function/echo", "", header("Idempotency-Key", "a", "b"), 400, "1 to 255"},
		"long key":         {"/async-function/echo", "", header("Idempotency-Key", strings.Repeat("k", 256)), 400, "1 to 255"},
		"host":             {"/async-function/echo", "", func(r *http.Request) { r.Host = "a<b" }, 400, "Host"},
		"long body":        {"/async-function/echo", "123456", nil, 413, "5 bytes"},
		"long chunks":      {"/async-function/echo", "123456", func(r *http.Request) { r.ContentLength = -1 }, 413, "WEIR_ASYNC_MAX_BODY"},
		"long Content-Length, no body": {"/async-function/echo", "", func(r *http.Request) {
			r.Body, r.ContentLength = http.NoBody, 6
		}, 413, "5 bytes"},
	} {
		rec := a.request("POST", c.target, c.body, c.change)
		if rec.Code != c.status || !strings.Contains(rec.Body.String(), c.text) || rec.Header().Get("Location") != "" {
			t.Errorf("%s: %d %q, want %d %q", name, rec.Code, rec.Body, c.status, c.text)
		}
	}
	if async.messages != nil {
		t.Errorf("%d calls were stored", len(async.messages))
	}
	for body, n := range map[string]int{"": -1, "12345": -1, "1234": 4} {
		rec := a.request("POST", "/async-function/echo", body, func(r *http.Request) { r.ContentLength = int64(n) })
		if rec.Code != 202 || string(async.takeMessage(t).Body) != body {
			t.Errorf("%q: %d", body, rec.Code)
		}
	}
	if load := a.Dispatchers().DispatcherFor(a.fleet.Get(function.Ref{Name: "echo", Namespace: "fn"})).Load(); load != (dispatch.FunctionLoad{}) {
		t.Errorf("the calls have left %+v", load)
	}
}

// TestQueueNotOpen: all routes of the queue ask the client to try again.
func TestQueueNotOpen(t *testing.T) {
	a, _ := newAsyncFixture(t, func(c *testConfig) {
		c.Async = func(context.Context) (AsyncQueue, error) { return nil, storage.ErrNotOpen }
	})
	for _, path := range []string{"/async-function/echo", "/async-call/" + fakeID.String(), "/system/async-calls?function=echo", "/system/dead-letters"} {
		rec := a.request("GET", path, "", withPassword)
		if rec.Code != 503 || rec.Header().Get("Retry-After") == "" || !strings.Contains(rec.Body.String(), "not open yet") {
			t.Errorf("%s: %d %s", path, rec.Code, rec.Body)
		}
	}
}

// TestSubmitError: the log has the text of the store's error, the response does
// not.
func TestSubmitError(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		err        error
		status     int
		retryAfter string
		text       string
	}{
		{storage.ErrFull, 503, "5", "was not accepted"},
		{storage.ErrUnavailable, 503, "5", "may or may not have the call"},
		{context.DeadlineExceeded, 503, "5", "may or may not have the call"},
		{storage.ErrTooLarge, 413, "", "too large"},
		{errors.New("something else"), 500, "", "log"},
	} {
		var log strings.Builder
		a, async := newAsyncFixture(t, func(c *testConfig) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
		async.fail(fmt.Errorf("nats://user:pass@host: %w", c.err))
		rec := a.request("POST", "/async-function/echo", "x", nil)
		h := rec.Header()
		if rec.Code != c.status || h.Get("Retry-After") != c.retryAfter || !strings.Contains(rec.Body.String(), c.text) {
			t.Errorf("%v: %d %v %s", c.err, rec.Code, h, rec.Body)
		}
		if strings.Contains(rec.Body.String(), "nats") || h.Get("Location")+h.Get("X-Call-Id") != "" {
			t.Errorf("%v: response %v %s", c.err, h, rec.Body)
		}
		if c.status >= 500 && !strings.Contains(log.String(), "nats://user:pass@host") {
			t.Errorf("%v is not in the log: %s", c.err, log.String())
		}
	}
}

func TestAsyncCall(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	id, callID := fakeID.String(), fakeID.CallID()
	nameLikeID := strings.Repeat("b", 26) + "-7"
	a.put(function.Ref{Name: nameLikeID, Namespace: "fn"}, false)
	for _, c := range []struct {
		method, target string
		err            error
		status         int
		call           string
		text           string
	}{
		{"GET", "/async-call/" + id, nil, 200, "status " + id, `"state":"running"`},
		{"HEAD", "/async-call/" + id + "?x", nil, 200, "status " + id, ""},
		{"GET", "/async-call/" + id, storage.ErrNotFound, 404, "status " + id, "no such call"},
		{"GET", "/async-call/" + id, storage.ErrUnavailable, 503, "status " + id, "does not respond"},
		{"GET", "/async-call/" + id, fmt.Errorf("%w: %w", storage.ErrUnavailable, storage.ErrNotOpen), 503, "status " + id, "not open yet"},
		{"GET", "/async-call/x", nil, 404, "", "expected the ID"},
		{"GET", "/async-call/" + strings.ToUpper(id), nil, 404, "", "expected the ID"},
		{"GET", "/async-call/", nil, 404, "", "expected the ID"},
		{"GET", "/async-call/" + id + "/more", nil, 404, "", ""},
		{"POST", "/async-call/" + id, nil, 405, "", "GET, DELETE"},
		{"DELETE", "/async-call/" + id, nil, 200, "cancel " + id, `"reason":"cancelled"`},
		{"DELETE", "/async-call/" + id, storage.ErrEnded, 409, "cancel " + id, "has ended"},
		{"DELETE", "/async-call/" + id, storage.ErrNotFound, 404, "cancel " + id + "; search " + id, "no such call"},
		{"DELETE", "/async-call/" + callID, nil, 200, "search " + callID, `"reason":"cancelled"`},
		{"GET", "/async-call/" + callID, nil, 404, "", "expected the ID"},
		{"GET", "/async-call/" + id, storage.ErrNewerFormat, 503, "status " + id, "a newer version"},
		{"DELETE", "/async-function/" + callID, nil, 200, "search " + callID, `"reason":"cancelled"`},
		{"DELETE", "/async-function/" + callID, storage.ErrEnded, 409, "search " + callID, "has ended"},
		{"DELETE", "/async-function/105445aa%2F0;o=1", nil, 200, "search 105445aa/0;o=1", `"reason":"cancelled"`},
		{"DELETE", "/async-function/order-17", storage.ErrNotFound, 404, "search order-17", "no such call"},
		{"DELETE", "/async-function/" + nameLikeID + ".openfaas-fn", nil, 202, "", ""},
		{"DELETE", "/async-function/" + id, nil, 200, "cancel " + id, `"reason":"cancelled"`},
		{"DELETE", "/async-function/" + id, storage.ErrEnded, 409, "cancel " + id, "has ended"},
		{"GET", "/async-function/" + id, nil, 404, "", "no such function"},
		{"DELETE", "/async-function/" + id + "/", nil, 404, "", "no such function"},
		{"DELETE", "/async-function/" + nameLikeID, nil, 202, "", ""},
	} {
		async.fail(c.err)
		if c.method == "DELETE" && c.call != "" {
			want := 401
			if !strings.HasSuffix(c.target, id) && !strings.HasSuffix(c.target, callID) {
				want = 404 // no such function
			}
			if rec := a.request(c.method, c.target, "", nil); rec.Code != want && (want == 401 || rec.Code != 400) || async.TakeCalls() != "" {
				t.Errorf("%s %s without credentials: %d", c.method, c.target, rec.Code)
			}
		}
		rec := a.request(c.method, c.target, "", withPassword)
		if call := async.TakeCalls(); rec.Code != c.status || call != c.call || !strings.Contains(rec.Body.String(), c.text) {
			t.Errorf("%s %s: %d %s, call %q", c.method, c.target, rec.Code, rec.Body, call)
		}
	}
}

func TestListDeadLetters(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	for i := range 150 {
		async.letters = append(async.letters, queue.DeadLetter{Call: storage.Call{ID: fmt.Sprint(i)}, Number: uint64(10 + i)})
	}
	list := func(query string) (got queue.DeadLetterPage, code int, call string) {
		rec := a.request("GET", "/system/dead-letters"+query, "", withPassword)
		if rec.Code == 200 {
			if err := json.Unmarshal(rec.Body.Bytes(), &got); err != nil {
				t.Fatal(err)
			}
		}
		return got, rec.Code, async.TakeCalls()
	}
	for _, c := range []struct {
		query, call string
		n           int
		next        uint64
	}{
		{"", "letters . 0 100", 100, 109},
		{"?limit=1000&after=7", "letters . 7 1000", 150, 0},
		{"?function=echo&limit=1", "letters echo.fn 0 1", 1, 10},
		{"?function=gone.far", "letters gone.far 0 100", 100, 109},
	} {
		got, code, call := list(c.query)
		if code != 200 || len(got.DeadLetters) != c.n || got.Next != c.next || call != c.call {
			t.Errorf("%s: %d, %d letters, next %d, call %q", c.query, code, len(got.DeadLetters), got.Next, call)
		}
	}
	async.letters = nil
	if rec := a.request("GET", "/system/dead-letters", "", withPassword); rec.Body.String() != "{\"deadLetters\":[]}\n" {
		t.Errorf("no dead letters: %s", rec.Body)
	}
	async.TakeCalls()
	for _, query := range []string{"?function=A!", "?after=-1", "?after=x", "?limit=0", "?limit=1001", "?limit=x"} {
		if _, code, call := list(query); code != 400 || call != "" {
			t.Errorf("%s: %d, call %q", query, code, call)
		}
	}
	async.fail(storage.ErrUnavailable)
	if _, code, _ := list(""); code != 503 {
		t.Errorf("store unavailable: %d", code)
	}
}

func TestResendDeadLetters(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	for i, id := range []storage.ID{fakeID, undecodableID, fakeID} {
		async.letters = append(async.letters, queue.DeadLetter{Call: storage.Call{ID: id.String()}, Number: uint64(10 + i)})
	}
	for _, c := range []struct {
		query, calls string
		want         resendResult
	}{
		{"?function=echo&limit=2", "letters echo.fn 0 2; resend " + fakeID.String(), resendResult{Resent: 1, Next: 11}},
		{"?after=3", "letters . 3 100; resend " + fakeID.String() + "; resend " + fakeID.String(), resendResult{Resent: 2}},
	} {
		c.want.Failed = map[string]string{undecodableID.String(): "the dead letter cannot be decoded; GET shows it, DELETE deletes it"}
		rec := a.request("POST", "/system/dead-letters"+c.query, "", withPassword)
		var got resendResult
		if err := json.Unmarshal(rec.Body.Bytes(), &got); err != nil {
			t.Fatal(err)
		}
		if calls := async.TakeCalls(); rec.Code != 200 || calls != c.calls || !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: %d %+v, want %+v, calls %q", c.query, rec.Code, got, c.want, calls)
		}
	}
	if rec := a.request("POST", "/system/dead-letters", "", nil); rec.Code != 401 || async.TakeCalls() != "" {
		t.Errorf("without credentials: %d", rec.Code)
	}
	async.fail(storage.ErrUnavailable)
	if rec := a.request("POST", "/system/dead-letters", "", withPassword); rec.Code != 503 {
		t.Errorf("store unavailable: %d", rec.Code)
	}
}

func TestDeadLetter(t *testing.T) {
	t.Parallel()
	a, async := newAsyncFixture(t, nil)
	id := fakeID.String()
	for _, c := range []struct {
		method, id string
		err        error
		status     int
		call       string
		text       string
	}{
		{"GET", id, nil, 200, "letter " + id, `"body":"eA=="`},
		{"POST", id, nil, 202, "resend " + id, ""},
		{"DELETE", id, nil, 204, "delete " + id, ""},
		{"GET", id, storage.ErrNotFound, 404, "letter " + id, "no such dead letter"},
		{"GET", id, storage.ErrUnavailable, 503, "letter " + id, "does not respond; try again later"},
		{"DELETE", id, storage.ErrUnavailable, 503, "delete " + id, "does not respond; try again later"},
		{"POST", id, storage.ErrFull, 503, "resend " + id, "full"},
		{"POST", id, storage.ErrNotFound, 404, "resend " + id, "no such dead letter"},
		{"POST", id, fmt.Errorf("%w: %w", storage.ErrUnavailable, storage.ErrNotOpen), 503, "resend " + id, "not open yet"},
		{"POST", id, queue.ErrUndecodable, 409, "resend " + id, "cannot be decoded"},
		{"POST", id, fmt.Errorf("send again: %w", function.ErrNotFound), 404, "resend " + id, "does not exist"},
		{"DELETE", id, storage.ErrNotFound, 404, "delete " + id, "no such dead letter"},
		{"POST", "x", nil, 404, "", "expected the ID"},
		{"PUT", id, nil, 405, "", "GET, POST, DELETE"},
	} {
		async.fail(c.err)
		rec := a.request(c.method, "/system/dead-letters/"+c.id, "", withPassword)
		if call := async.TakeCalls(); rec.Code != c.status || call != c.call || !strings.Contains(rec.Body.String(), c.text) {
			t.Errorf("%s %s %v: %d %s, call %q", c.method, c.id, c.err, rec.Code, rec.Body, call)
		}
		want := ""
		if c.status == 202 {
			want = "/async-call/" + storage.ID{Nonce: fakeID.Nonce, Seq: fakeID.Seq + 1}.String()
		}
		if got := rec.Header().Get("Location"); got != want {
			t.Errorf("%s: Location %q", c.method, got)
		}
	}
}
