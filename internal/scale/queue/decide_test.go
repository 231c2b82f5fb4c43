package queue

import (
	"testing"

	"github.com/weir-run/weir/internal/base/function"
)

func TestIsRetried(t *testing.T) {
	rules := function.RetryPolicy{Codes: []int{408, 429, 503}}
	for _, row := range []struct {
		answer Response
		want   bool
	}{
		{Response{Status: 408}, true},
		{Response{Status: 429}, true},
		{Response{Status: 503}, true},
		{Response{Status: 500}, false},
		{Response{Status: 200}, false},
		{Response{Status: 404}, false},
		{Response{Status: 0}, false},
		// The function has not responded, so the retried codes do not matter.
		{Response{Status: 502, Reason: "cut"}, true},
		{Response{Status: 200, Reason: "cut"}, true},
		{Response{Reason: "the pod is gone"}, true},
	} {
		row.answer.Began = true
		if got := isRetried(&rules, &row.answer); got != row.want {
			t.Errorf("%+v: got %t, want %t", row.answer, got, row.want)
		}
	}
	if isRetried(&function.RetryPolicy{}, &Response{Began: true, Status: 500}) {
		t.Error("no retried codes: got true, want false")
	}
}
