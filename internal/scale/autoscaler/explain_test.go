package autoscaler

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/scale/autoscaler/policy"
)

// withPeers is an instance of weir that does not lead.
type withPeers struct {
	Provider
	peers []string
}

func (withPeers) IsLeader() bool    { return false }
func (p withPeers) Peers() []string { return p.peers }

func TestExplainAsksTheLeader(t *testing.T) {
	t.Parallel()
	c := newCluster(t, capacitySpec(), 3)
	instance := func(p Provider) (*Autoscaler, string) {
		a := New(Config{Fleet: c.fleet, Provider: p, Log: slog.New(slog.DiscardHandler)})
		s := httptest.NewServer(http.HandlerFunc(a.ServeExplanation))
		t.Cleanup(s.Close)
		return a, s.Listener.Addr().String()
	}
	leader, leaderAddr := instance(c)
	leader.functions[c.fn.Ref] = &trackedFunction{
		last: policy.Decision{Reason: policy.ReasonNoData, Load: 7, Replicas: 3}, history: []ReplicaChange{{From: 1, To: 3}},
	}
	_, otherAddr := instance(withPeers{})

	follower, _ := instance(withPeers{peers: []string{otherAddr, leaderAddr}})
	if e := explain(follower, c); e.Leading || e.Reason != policy.ReasonNoData || e.Load != 7 || len(e.Changes) != 1 || e.Summary != explain(leader, c).Summary {
		t.Errorf("with a leader: %+v", e)
	}
	follower, _ = instance(withPeers{peers: []string{otherAddr}})
	if e := explain(follower, c); e.Leading || e.Replicas != 3 || !strings.Contains(e.Why, "leader") || !strings.Contains(e.Summary, "no leader") {
		t.Errorf("without a leader: %+v", e)
	}
}
