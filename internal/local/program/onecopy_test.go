package program

import (
	"testing"

	"github.com/weir-run/weir/internal/local/stack"
)

func TestWhichFunctionsHaveOneCopy(t *testing.T) {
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
		s, err := Load(func() (*stack.File, error) {
			return stack.Parse([]byte("functions: {f: {"+keys+"}}"), "s.yml", stack.Options{})
		}, "default")
		if err != nil {
			t.Fatalf("%s: %v", keys, err)
		}
		if got := s.Functions[0].OneCopy; got != want {
			t.Errorf("%s: one copy is %t, want %t", keys, got, want)
		}
	}
}
