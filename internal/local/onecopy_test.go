package local

import (
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/local/stack"
)

func TestWhichFunctionsRunOnce(t *testing.T) {
	const server = "fprocess: app, environment: {mode: http}"
	for keys, want := range map[string]bool{
		server: true,
		"fprocess: app, environment: {mode: http, max_inflight: 4}": true,
		server + ", labels: {weir/target: 5, weir/sessions: 1m}":    true,
		server + ", labels: {weir/min: 1}":                          true,
		server + ", labels: {weir/max: one}":                        true,
		server + ", lang: dockerfile, handler: ./f":                 true,
		server + ", lang: node, handler: ./f":                       false,
		server + ", annotations: {weir/max: 20}":                    false,
		server + ", labels: {com.openfaas.scale.max: 3}":            false,
		server + ", labels: {weir/min: 2}":                          false,
		server + ", labels: {weir/at-start: 2}":                     false,
		"fprocess: cat":                                             false,
	} {
		s, err := Config{Namespace: "default", Load: func() (*stack.File, error) {
			return stack.Parse([]byte("functions: {f: {"+keys+"}}"), "s.yml", stack.Options{})
		}}.load()
		if err != nil {
			t.Fatalf("%s: %v", keys, err)
		}
		if got := s.functions[0].oneCopy; got != want {
			t.Errorf("%s: runs once is %t, want %t", keys, got, want)
		}
	}
}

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
