package local

import (
	"strings"
	"testing"
)

//test:slow
func TestIdleFunctionIsPreemptedForTheReplicaQuota(t *testing.T) {
	t.Parallel()
	s := newFixture(t, "functions:\n  a: {fprocess: cat, labels: {weir/zero: true}}\n  b: {fprocess: cat}\n")
	s.open(func(c *Config) { c.MaxReplicas = 1 })
	s.scale("a", 1)
	s.waitReplicas("a", 1)
	s.scale("b", 1)
	s.waitReplicas("b", 1)
	if a := s.fleet.Get(ref("a")).Function(); a.Replicas != 0 || a.Memory.SleptFor != "b.default" {
		t.Errorf("a has %d replicas and %+v", a.Replicas, a.Memory)
	}
}

func TestMembersOfAGroupCannotNeedEachOther(t *testing.T) {
	t.Parallel()
	s := newFixture(t, `functions:
  a: {fprocess: cat, annotations: {weir/group: gpu, weir/depends-on: middle}}
  middle: {fprocess: cat, annotations: {weir/depends-on: b}}
  b: {fprocess: cat, annotations: {weir/group: gpu}}
`)
	if _, err := New(s.config()); err == nil || !strings.Contains(err.Error(), "needs a and b at the same time") {
		t.Errorf("got %v", err)
	}
}
