package queue_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/scale/queue"
	"github.com/weir-run/weir/internal/scale/queue/queuetest"
	"github.com/weir-run/weir/internal/scale/queue/storage"
)

func TestOnlyTheRunningAttemptReportsProgress(t *testing.T) {
	runTest(t, queuetest.Config{}, func(env *testEnv) {
		statuses := make(chan int)
		env.putFunction(fn, 1, nil).respond = func(*http.Request) queue.Response { return queue.Response{Status: <-statuses} }
		withURL := func(c *queue.Config) { c.OwnURL = func() string { return "http://weir" } }
		first := env.start(0, withURL)
		id := first.submit(fn, func(m *storage.Message) { m.Header = http.Header{contract.HeaderProgressURL: {"http://elsewhere"}} })
		tokenOf := func(attempt int) string {
			env.waitFor("the attempt runs", time.Minute, func() bool { return len(env.runs(fn)) > attempt })
			token, isOwn := strings.CutPrefix(env.runs(fn)[attempt].header.Get(contract.HeaderProgressURL), "http://weir"+contract.ProgressPath)
			if !isOwn || strings.Contains(id.String(), strings.ToLower(token)) {
				t.Fatalf("the token of %s is %q", id, token)
			}
			return token
		}
		old := tokenOf(0)
		second := env.start(0, withURL)
		report := func(token, text string) (accepted bool) {
			read := func() (string, error) { return text, nil }
			return !errors.Is(first.ReportProgress(token, read), storage.ErrNotFound) || second.ReportProgress(token, read) == nil
		}
		expect := func(text string) {
			t.Helper()
			time.Sleep(3 * time.Second)
			for _, weir := range []*instance{first, second} {
				got := weir.getCall(id).Progress
				if text == "" && got != nil || text != "" && (got == nil || got.Text != text || got.AgeSeconds != 3) {
					t.Errorf("got %+v, want %q", got, text)
				}
			}
		}

		if !report(old, "frame 1") || !report(old, "frame 2") {
			t.Error("a report of the running attempt was refused")
		}
		expect("frame 2")

		statuses <- http.StatusInternalServerError
		next := tokenOf(1)
		if report(old, "late") {
			t.Error("the first attempt has reported during the second")
		}
		expect("")
		report(next, "frame 1 again")
		expect("frame 1 again")

		statuses <- http.StatusOK
		expect("")
		if report(next, "late") {
			t.Error("an attempt has reported after its end")
		}
		first.checkCall(id, storage.StateSucceeded, 2, "")
	})
}
