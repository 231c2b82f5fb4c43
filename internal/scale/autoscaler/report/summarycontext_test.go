package report

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
	"github.com/weir-run/weir/internal/scale/fleet"
)

func TestSummaryKnowsOfAStartSinceTheDecision(t *testing.T) {
	f, fn := fleet.New(fleet.Config{}), &function.Function{Replicas: 1, Pods: []function.Pod{{UID: "a"}}}
	f.Put(fn)
	f.Get(fn.Ref).Pods()[0].SetStatus(fleet.PodStatus{State: fleet.PodStarted})
	before := policy.Decision{Reason: policy.ReasonNoData, From: 1, Replicas: 1, Wanted: 1}
	if got := oneLine(New(Config{Fleet: f}).scalingSummary(fn.Ref, before, policy.SummaryContext{StartReason: "Pending"})); strings.Contains(got, "start") {
		t.Errorf("%q, although the replica has started since that decision", got)
	}
}
