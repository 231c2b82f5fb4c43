package local

import (
	"testing"
)

func (s *fixture) need(name string) int64 { return s.fleet.Get(ref(name)).Function().Memory.NeedBytes }

func (s *fixture) runUntilMeasured(name string) {
	s.scale(name, 1)
	eventually(s.t, "the size of "+name, func() string {
		if s.need(name) == 0 {
			return "it is unknown"
		}
		return ""
	})
}

func TestSizesOutlastARestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cached := func(c *Config) { c.CacheDir = dir }
	s := newFixture(t, "functions:\n  same: {fprocess: cat}\n  changed: {fprocess: cat}\n").open(cached)
	s.runUntilMeasured("same")
	s.runUntilMeasured("changed")
	s.stop()
	s.write("functions:\n  same: {fprocess: cat}\n  changed: {fprocess: sort}\n")
	s.open(cached)
	if s.need("same") == 0 || s.need("changed") != 0 {
		t.Errorf("the same program needs %d bytes, and the changed one %d", s.need("same"), s.need("changed"))
	}
}

func TestUnwritableSizeCache(t *testing.T) {
	t.Parallel()
	newFixture(t, "functions:\n  a: {fprocess: cat}\n").open(func(c *Config) { c.CacheDir = c.Stack }).runUntilMeasured("a")
}
