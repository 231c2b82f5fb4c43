package autoscaler

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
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
		a := New(Config{Fleet: c.fleet, Provider: p, Counters: c, LocalDemand: c.localDemand, Log: slog.New(slog.DiscardHandler)})
		s := httptest.NewServer(http.HandlerFunc(a.ServeExplanation))
		t.Cleanup(s.Close)
		return a, s.Listener.Addr().String()
	}
	leader, leaderAddr := instance(c)
	c.setLoad(10)
	decision := leader.EvaluateAndWait(t.Context(), c.entry(), true)
	_, otherAddr := instance(withPeers{})

	follower, _ := instance(withPeers{peers: []string{otherAddr, leaderAddr}})
	if e := explain(follower, c); e.Leading || e.Reason != decision.Reason || e.Load != 30 || len(e.Changes) != 1 || e.Summary != explain(leader, c).Summary {
		t.Errorf("with a leader: %+v", e)
	}
	follower, _ = instance(withPeers{peers: []string{otherAddr}})
	if e := explain(follower, c); e.Leading || e.Replicas != decision.Replicas || !strings.Contains(e.Why, "leader") || !strings.Contains(e.Summary, "no leader") {
		t.Errorf("without a leader: %+v", e)
	}
}
