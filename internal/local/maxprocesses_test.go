package local

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// saverStack returns a stack whose server records its start and its end in the file events. After SIGTERM, it
// runs until the file saved exists, and a moment longer, which an early SIGKILL would cut.
func saverStack(t *testing.T, name string, maximum int, greeting string) string {
	const script = `trap "echo stopping >>events; until [ -e saved ]; do sleep 0.02; done; sleep 0.5; echo end >>events; exit" TERM; echo start >>events; $HELLO & wait`
	return fmt.Sprintf("functions:\n  %s:\n    fprocess: sh -c 'exec >/dev/null 2>&1; %s'\n    environment: {mode: http, HELLO: %s, GREETING: %s}\n    annotations: {weir/max: '%d'}\n",
		name, script, hello(t), greeting, maximum)
}

func (s *fixture) events() string {
	text, _ := os.ReadFile(filepath.Join(filepath.Dir(s.stack), "events"))
	return strings.Join(strings.Fields(string(text)), " ")
}

func (s *fixture) waitEvents(want string) {
	s.t.Helper()
	eventually(s.t, "the events "+want, func() string {
		if got := s.events(); got != want {
			return "got " + got
		}
		return ""
	})
}

func (s *fixture) finishSaving() {
	if err := os.WriteFile(filepath.Join(filepath.Dir(s.stack), "saved"), nil, 0o600); err != nil {
		s.t.Error(err)
	}
}

func (s *fixture) reloadWith(stack string) {
	s.t.Helper()
	s.write(stack)
	if err := s.Reload(); err != nil {
		s.t.Fatal(err)
	}
}

//test:slow
func TestSingleCopyEndsBeforeTheNextStarts(t *testing.T) {
	t.Parallel()
	for cause, restart := range map[string]func(*fixture, *testing.T) (name string){
		"wake":   func(s *fixture, _ *testing.T) string { s.scale("f", 0); s.scale("f", 1); return "f" },
		"reload": func(s *fixture, t *testing.T) string { s.reloadWith(saverStack(t, "f", 1, "new")); return "f" },
		"rename": func(s *fixture, t *testing.T) string {
			s.reloadWith(saverStack(t, "g", 1, "old"))
			s.scale("g", 1)
			return "g"
		},
		"rename and a new variable": func(s *fixture, t *testing.T) string {
			s.reloadWith(saverStack(t, "g", 1, "new"))
			s.scale("g", 1)
			return "g"
		},
		"crash": func(s *fixture, t *testing.T) string { kill(t, s.watchdogPIDs("f")[0]); return "" },
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			s := newFixture(t, saverStack(t, "f", 1, "old")).open()
			defer s.finishSaving()
			s.scale("f", 1)
			s.get(s.waitReplicas("f", 1)[0].Addr, "/")
			eventually(t, "the port is known", func() string { // fwatchdog's event can arrive after its response
				s.mu.Lock()
				defer s.mu.Unlock()
				if s.functions[ref("f")].def.Port.Unknown {
					return "not yet"
				}
				return ""
			})
			name := restart(s, t)
			s.waitEvents("start stopping")
			if name != "" {
				if fn := s.fleet.Get(ref(name)).Function(); fn.AwaitedPod != "f-1" || fn.Pods[0].Reason != "WaitingForOldReplica" || !fn.HoldFrom.After(time.Now()) {
					t.Errorf("it waits for %q until %s with the reason %q, want f-1", fn.AwaitedPod, fn.HoldFrom, fn.Pods[0].Reason)
				}
			}
			s.finishSaving()
			s.waitEvents("start stopping end start")
		})
	}
}

//test:slow
func TestReloadStaysWithinMaximum(t *testing.T) {
	t.Parallel()
	s := newFixture(t, saverStack(t, "f", 2, "old")).open()
	defer s.finishSaving()
	s.scale("f", 2)
	for _, pod := range s.waitReplicas("f", 2) {
		s.get(pod.Addr, "/")
	}
	s.reloadWith(saverStack(t, "f", 2, "new"))
	s.waitEvents("start start stopping")
	s.finishSaving()
	s.waitEvents("start start stopping end start stopping end start")
}

//test:slow
func TestReloadLowersMaximum(t *testing.T) {
	t.Parallel()
	s := newFixture(t, saverStack(t, "f", 3, "old")).open()
	s.finishSaving()
	s.scale("f", 3)
	s.waitReplicas("f", 3)
	s.reloadWith(saverStack(t, "f", 1, "new"))
	if pod := s.waitReplicas("f", 1)[0]; pod.Name != "f-4" {
		t.Errorf("got %s, want the new replica", pod.Name)
	}
}

//test:slow
func TestStackSetsTempDir(t *testing.T) {
	t.Parallel()
	own := t.TempDir()
	s := newFixture(t, "functions:\n  f:\n    fprocess: sh -c 'echo x >>$TMPDIR/file; ls -A $TMPDIR; cat $TMPDIR/file'\n    environment: {TMPDIR: "+own+"}\n").open()
	for _, want := range []string{"file\nx\n", "file\nx\nx\n"} {
		s.scale("f", 2)
		if got := s.get(s.waitReplicas("f", 2)[0].Addr, "/"); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
		s.scale("f", 0)
		s.waitReplicas("f", 0)
	}
}
