package api

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/test/support/fleettest"
)

func TestLogs(t *testing.T) {
	t.Parallel()
	var got logs.Request
	lines, fail := 2, error(nil)
	d := &fakeDeployer{logs: func(_ context.Context, r logs.Request, yield func(logs.Message) error) error {
		got = r
		for i := range lines {
			if err := yield(logs.Message{Name: r.Name, Namespace: r.Namespace, Instance: "echo-1", Text: fmt.Sprint("line ", i)}); err != nil {
				return err
			}
		}
		return fail
	}}
	a := newAPIFixture(t, withFakeDeployer(d))
	rec := a.request("GET", "/system/logs?name=echo&namespace=far&since=2026-05-04T03:02:01Z&tail=5&follow=true&instance=echo-1", "", withPassword)
	const line = `{"name":"echo","namespace":"far","instance":"echo-1","timestamp":"0001-01-01T00:00:00Z","text":"line %d"}` + "\n"
	if want := fmt.Sprintf(line+line, 0, 1); rec.Code != 200 || rec.Body.String() != want || rec.Header().Get("Content-Type") != "application/x-ndjson" || !rec.Flushed {
		t.Errorf("%d %v\n got %s\nwant %s", rec.Code, rec.Header(), rec.Body, want)
	}
	since := time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC)
	if want := (logs.Request{Name: "echo", Namespace: "far", Instance: "echo-1", Tail: 5, Follow: true}); got.Since == nil || !got.Since.Equal(since) {
		t.Errorf("since %v", got.Since)
	} else if got.Since = nil; got != want {
		t.Errorf("\n got %v\nwant %v", got, want)
	}
	if a.request("GET", "/system/logs?name=echo&follow=false&tail=-1", "", withPassword); got != (logs.Request{Name: "echo", Namespace: "fn", Tail: -1}) {
		t.Errorf("got %v", got)
	}
	for target, want := range map[string]int{
		"": 400, "?name=No": 400, "?name=nobody": 404, "?name=echo&since=yesterday": 400, "?name=echo&tail=x": 400, "?name=echo&follow=x": 400,
	} {
		if rec := a.request("GET", "/system/logs"+target, "", withPassword); rec.Code != want {
			t.Errorf("%s: %d %s, want %d", target, rec.Code, rec.Body, want)
		}
	}
	fail = errors.New("disk failure")
	if rec := a.request("GET", "/system/logs?name=echo", "", withPassword); rec.Code != 200 || !strings.HasSuffix(rec.Body.String(), `"text":"weir: the log ends here: disk failure"}`+"\n") {
		t.Errorf("an error after two lines: %d %s", rec.Code, rec.Body)
	}
	if rec := a.request("GET", "/system/logs?name=echo", "", withPassword); strings.Count(rec.Body.String(), `"error":"disk failure"`) != 1 {
		t.Errorf("an error after two lines: %s, want one message with the field error", rec.Body)
	}
	lines = 0
	if rec := a.request("GET", "/system/logs?name=echo", "", withPassword); rec.Code != 503 || !strings.Contains(rec.Body.String(), "disk failure") {
		t.Errorf("an error before the first line: %d %s", rec.Code, rec.Body)
	}
	if rec := a.request("HEAD", "/system/logs?name=echo", "", withPassword); rec.Code != 200 {
		t.Errorf("HEAD: %d", rec.Code)
	}
}

func TestLocalLogsNeedNoAcceptHeader(t *testing.T) {
	a := newAPIFixture(t, func(c *testConfig) {
		c.Logs = &fakeDeployer{logs: func(_ context.Context, _ logs.Request, yield func(logs.Message) error) error {
			return yield(logs.Message{Text: "line"})
		}}
	})
	for _, accept := range []string{"", "*/*", "application/x-ndjson"} {
		rec := a.request("GET", "/system/logs?name=echo", "", func(r *http.Request) {
			withPassword(r)
			r.Header.Set("Accept", accept)
		})
		if rec.Code != 200 || !strings.Contains(rec.Body.String(), `"text":"line"`) {
			t.Errorf("Accept: %s: got %d %s", accept, rec.Code, rec.Body)
		}
	}
}

// followLogs yields one message, and waits until ctx is canceled.
func followLogs(ctx context.Context, _ logs.Request, yield func(logs.Message) error) error {
	if err := yield(logs.Message{Text: "first"}); err != nil {
		return err
	}
	<-ctx.Done()
	return ctx.Err()
}

func TestFollowLogs(t *testing.T) {
	t.Parallel()
	ended := make(chan struct{})
	a := newAPIFixture(t, withFakeDeployer(&fakeDeployer{logs: func(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
		defer func() { ended <- struct{}{} }()
		return followLogs(ctx, r, yield)
	}}))
	server := httptest.NewServer(a.handler)
	defer server.Close()
	open := func() (*http.Response, *bufio.Scanner) {
		t.Helper()
		r, _ := http.NewRequest("GET", server.URL+"/system/logs?name=echo&follow=true", nil)
		withPassword(r)
		resp, err := server.Client().Do(r)
		if err != nil {
			t.Fatal(err)
		}
		s := bufio.NewScanner(resp.Body)
		if !s.Scan() || !strings.Contains(s.Text(), `"text":"first"`) {
			t.Fatalf("first line %q", s.Text())
		}
		return resp, s
	}
	resp, _ := open()
	resp.Body.Close() // the client disconnects
	<-ended

	resp, s := open()
	defer resp.Body.Close()
	a.Drain()
	<-ended
	var last logs.Message
	if !s.Scan() || json.Unmarshal(s.Bytes(), &last) != nil || !strings.Contains(last.Text, "shutting down") || s.Scan() || s.Err() != nil {
		t.Errorf("after Drain: %q, %v", s.Text(), s.Err())
	}
}

// TestIdleLogs: a connection without log lines stays open, and the number of connections is limited.
func TestIdleLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, f := newAPI(t, func(c *testConfig) {
			withFakeDeployer(&fakeDeployer{logs: followLogs})(c)
			c.User, c.Password = apiUser, apiPassword
		})
		f.Put(fleettest.NewFunction("a", 1, 1))
		handler := a
		ctx, leave := context.WithCancel(t.Context())
		request := func() *http.Request {
			r := httptest.NewRequestWithContext(ctx, "GET", "/system/logs?name=a&follow=1", nil)
			withPassword(r)
			return r
		}
		client := &streamRecorder{header: http.Header{}}
		var all sync.WaitGroup
		all.Go(func() { handler.ServeHTTP(client, request()) })
		for range maxLogStreams - 1 {
			all.Go(func() { handler.ServeHTTP(&streamRecorder{header: http.Header{}}, request()) })
		}
		synctest.Sleep(2*keepAliveInterval + 2*time.Second)
		if got := client.take(); len(got) != 3 || got[1] != "\n" || got[2] != "\n" {
			t.Errorf("writes: %q", got)
		}
		rec := httptest.NewRecorder()
		if handler.ServeHTTP(rec, request()); rec.Code != 503 || rec.Header().Get("Retry-After") == "" {
			t.Errorf("one too many: %d %s", rec.Code, rec.Body)
		}
		leave()
		all.Wait()

		ctx = t.Context()
		all.Go(func() { handler.ServeHTTP(client, request()) })
		synctest.Wait()
		_ = a.gateway.Close() // ends all
		all.Wait()
	})
}
