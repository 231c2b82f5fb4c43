package main_test

import (
	"fmt"
	"net/http"
	"testing"
)

func TestHandlerKnowsGatewayAndName(t *testing.T) {
	t.Parallel()
	stack := "functions:\n" + function(t, "http", nil, nil) +
		"  own: {fprocess: env, environment: {WEIR_GATEWAY_URL: 'http://127.0.0.1:1', OPENFAAS_NAME: ''}}\n" +
		"  cgi: {fprocess: sh -c 'echo Status:200; echo; env', environment: {cgi_response: true}}\n"
	modes := []string{"streaming", "serializing", "classic"}
	for _, mode := range modes {
		stack += fmt.Sprintf("  %s: {fprocess: env, environment: {mode: %[1]s}}\n", mode)
	}
	p := startLocal(t, stack, "WEIR_GATEWAY_URL=http://127.0.0.1:2") // as if a handler had started this weir
	for _, name := range append(modes, "http", "cgi") {
		p.get("/function/"+name+"/env").check(t, http.StatusOK, "WEIR_GATEWAY_URL="+p.URL+"\n", "OPENFAAS_NAME="+name+"\n")
	}
	p.get("/function/own").check(t, http.StatusOK, "WEIR_GATEWAY_URL=http://127.0.0.1:1\n", "OPENFAAS_NAME=\n")
}

//test:slow
func TestRunTellsGatewayAndName(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "streaming", "env")
	p.Env = append(p.Env, "WEIR_GATEWAY_URL=http://127.0.0.1:2")
	p.launchRun().get("/function/f").check(t, http.StatusOK, "WEIR_GATEWAY_URL="+p.URL+"\n", "OPENFAAS_NAME=f\n")

	p = newRun(t, "--mode", "streaming", "--env", "WEIR_GATEWAY_URL=mine", "env")
	p.Env = append(p.Env, "OPENFAAS_NAME=mine")
	p.launchRun().get("/function/f").check(t, http.StatusOK, "WEIR_GATEWAY_URL=mine\n", "OPENFAAS_NAME=mine\n")
}
