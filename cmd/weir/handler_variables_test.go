package main_test

import (
	"fmt"
	"net/http"
	"os"
	"testing"
)

func TestHandlerKnowsGatewayAndName(t *testing.T) {
	t.Parallel()
	stack := "functions:\n" + function(t, "http", nil, nil) +
		"  own: {fprocess: env, environment: {WEIR_URL: 'http://127.0.0.1:1', OPENFAAS_NAME: ''}}\n" +
		"  cgi: {fprocess: sh -c 'echo Status:200; echo; env', environment: {cgi_response: true}}\n"
	modes := []string{"streaming", "serializing", "classic"}
	for _, mode := range modes {
		stack += fmt.Sprintf("  %s: {fprocess: env, environment: {mode: %[1]s}}\n", mode)
	}
	p := startLocal(t, stack, "WEIR_URL=http://127.0.0.1:2") // that of the user's commands
	for _, name := range append(modes, "http", "cgi") {
		p.get("/function/"+name+"/env").check(t, http.StatusOK, "WEIR_URL="+p.URL+"\n", "OPENFAAS_NAME="+name+"\n")
	}
	p.get("/function/own").check(t, http.StatusOK, "WEIR_URL=http://127.0.0.1:1\n", "OPENFAAS_NAME=\n")
}

func TestRunTellsGatewayAndName(t *testing.T) {
	t.Parallel()
	p := newRun(t, "--mode", "streaming", "env")
	p.Env = append(p.Env, "WEIR_URL=http://127.0.0.1:2")
	p.launchRun().get("/function/f").check(t, http.StatusOK, "WEIR_URL="+p.URL+"\n", "OPENFAAS_NAME=f\n")

	p = newRun(t, "--mode", "streaming", "--env", "WEIR_URL=mine", "env")
	p.Env = append(p.Env, "OPENFAAS_NAME=mine")
	p.launchRun().get("/function/f").check(t, http.StatusOK, "WEIR_URL=mine\n", "OPENFAAS_NAME=mine\n")
}

// The WEIR_URL that weir gives to a handler does not restrict weir's commands to one instance.
func TestCommandInHandlerFindsOtherInstances(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	other := startLocal(t, "functions:\n"+catFunction("neighbor"))
	p := startLocal(t, fmt.Sprintf("functions: {ask: {fprocess: %s status neighbor, environment: {%s: 1}}}", self, weirMark), "HOME="+other.Dir)
	p.get("/function/ask").check(t, http.StatusOK, "neighbor")
}
