package local

import (
	"strings"
	"testing"
)

// unlabeledSaverStack is saverStack without a maximum.
func unlabeledSaverStack(t *testing.T, greeting string) string {
	stack, _, _ := strings.Cut(saverStack(t, "f", 1, greeting), "    annotations:")
	return stack
}

//test:slow
func TestReloadRunsNoSecondCopyOfAServer(t *testing.T) {
	t.Parallel()
	s := newFixture(t, unlabeledSaverStack(t, "old")).open()
	defer s.finishSaving()
	s.scale("f", 1)
	s.get(s.waitReplicas("f", 1)[0].Addr, "/")
	s.reloadWith(unlabeledSaverStack(t, "new"))
	s.waitEvents("start stopping")
	s.finishSaving()
	s.waitEvents("start stopping end start")
}

//test:slow
func TestRemovingTheMaximumLeavesOneCopy(t *testing.T) {
	t.Parallel()
	s := newFixture(t, saverStack(t, "f", 3, "old")).open()
	s.finishSaving()
	s.scale("f", 3)
	s.waitReplicas("f", 3)
	s.reloadWith(unlabeledSaverStack(t, "old"))
	s.waitReplicas("f", 1)
}
