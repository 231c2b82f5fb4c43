package main_test

import (
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// runToExit runs weir, which must exit with code, and returns its log.
func runToExit(t *testing.T, p *program, code int) string {
	t.Helper()
	if got := p.Launch().Wait(); got != code {
		t.Errorf("exit code %d, want %d", got, code)
	}
	p.CheckLeftovers()
	return p.FinalLog()
}

// expectLines checks that log has a line for each of the texts.
func expectLines(t *testing.T, log string, texts ...string) {
	t.Helper()
	lines := strings.Split(log, "\n")
	for _, text := range texts {
		i := slices.IndexFunc(lines, func(line string) bool { return strings.Contains(line, text) })
		if i < 0 {
			t.Errorf("no line with %q", text)
			continue
		}
		lines = slices.Delete(lines, i, i+1)
	}
	if t.Failed() {
		t.Logf("the log:\n%s", log)
	}
}

// TestInvalidSettings: weir exits with code 1 and names every invalid setting. The
// texts are tested by TestValidate and TestInvalidValues.
func TestInvalidSettings(t *testing.T) {
	t.Parallel()
	log := runToExit(t, newProgram(t, "WEIR_PROVIDER=docker", "WEIR_LISTEN=8080", "WEIR_MAX_BODY=1MB",
		"WEIR_BASIC_AUTH_PASSWORD=secret", "WEIR_BASIC_AUTH_PASSWORD_FILE=/nowhere"), 1)
	expectLines(t, log, `WEIR_PROVIDER="docker": expected one of kubernetes, local`, `WEIR_LISTEN="8080": expected host:port`,
		`WEIR_MAX_BODY="1MB": expected a number of bytes`, "are both set: expected one of them")
	if strings.Contains(log, "secret") {
		t.Error("the password is in the log")
	}
}

// TestInvalidStack: weir exits with code 1 and names every mistake with its line. The
// texts are tested by package local.
func TestInvalidStack(t *testing.T) {
	t.Parallel()
	log := runToExit(t, newLocal(t, strings.Join([]string{
		1: "functions:",
		2: "  good:",
		3: "    fprocess: cat",
		4: "  Bad_Name:",
		5: "    fprocess: cat",
		6: "  nothing: {}",
		7: "  typo:",
		8: "    fprocess: cat",
		9: "    enviroment: {}",
	}[1:], "\n")), 1)
	expectLines(t, log, "stack.yaml:4: ", "stack.yaml:6: nothing: no fprocess", "stack.yaml:9: typo.enviroment")
	if strings.Contains(log, "weir serves") {
		t.Error("weir started with an invalid stack")
	}
}

// TestMissingRequirements: weir exits with code 1 and says what it needs.
//
//test:slow
func TestMissingRequirements(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	taken := l.Addr().String()
	for _, c := range []struct{ env, want string }{
		{"WEIR_STACK=nowhere.yaml", "nowhere.yaml: no such file"},
		{"WEIR_FWATCHDOG=/nowhere/fwatchdog", "/nowhere/fwatchdog"},
		{"TMPDIR=/nowhere", "/nowhere: no such file or directory"},
		{"WEIR_LISTEN=" + taken, "WEIR_LISTEN: listen tcp " + taken + ": bind: address already in use"},
		{"WEIR_METRICS_LISTEN=" + taken, "WEIR_METRICS_LISTEN: listen tcp " + taken + ": bind: address already in use"},
		{"WEIR_DASHBOARD_LISTEN=" + taken, "WEIR_DASHBOARD_LISTEN: listen tcp " + taken},
	} {
		expectLines(t, runToExit(t, newLocal(t, "functions: {cat: {fprocess: cat}}", c.env), 1), c.want)
	}
	p := newProgram(t, "WEIR_PROVIDER=local", "WEIR_STACK=stack.yaml", "PATH=/nowhere")
	p.Write("stack.yaml", "functions: {cat: {fprocess: cat}}")
	expectLines(t, runToExit(t, p, 1), "set WEIR_FWATCHDOG")
}

func TestCommandLine(t *testing.T) {
	t.Parallel()
	p := newProgram(t)
	p.Args = []string{"serve"}
	expectLines(t, runToExit(t, p, 1), `unknown command "serve": "weir --help" lists the commands`)
	p = newProgram(t)
	p.Args = []string{"-version"}
	expectLines(t, runToExit(t, p, 0), "Version: dev")
}

func TestUnknownSetting(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions: {remote: {url: http://127.0.0.1:1}}", "WEIR_HOLD_TIME=1s", "WEIR_PORT=tcp://10.0.0.1:80")
	p.WaitLog("variable=WEIR_HOLD_TIME")
	if strings.Contains(p.FinalLog(), "variable=WEIR_PORT") {
		t.Error("weir warns of a variable that Kubernetes sets")
	}
}

// TestInvalidLabels: the log and the API name invalid labels, and the function works.
func TestInvalidLabels(t *testing.T) {
	t.Parallel()
	p := startLocal(t, "functions:\n"+function(t, "echo", nil, append(scaledToZero, `weir/max: "lots"`, `SlimFaas/DependsOn: nobody`))+
		"    labels:\n      com.openfaas.scale.target: \"-1\"\n")
	for _, line := range []string{`weir/max=\"lots\": expected`, `com.openfaas.scale.target=\"-1\": expected`,
		`msg="dependency ignored" object="function default/echo" key=SlimFaas/DependsOn value=nobody.default expected=`} {
		p.WaitLog(line)
	}
	p.get("/system/function/echo").check(t, http.StatusOK, `"key":"weir/max","value":"lots","expected":"`, `"key":"com.openfaas.scale.target","value":"-1"`, `"key":"SlimFaas/DependsOn"`)
	p.get("/function/echo").check(t, http.StatusOK)
}

// TestFailingFunctions: clients, the API and the log get the reason why a function
// does not start.
//
//test:slow
func TestFailingFunctions(t *testing.T) {
	t.Parallel()
	const zero = "    annotations:\n      weir/zero: \"true\"\n"
	const patient = zero + "      weir/hold-timeout: 1h\n"
	p := startLocal(t, "functions:\n"+
		"  crash:\n    fprocess: sh -c 'echo no database here >&2; exit 3'\n    environment: {mode: http, shutdown_timeout: 1s}\n"+patient+
		"  missing:\n    fprocess: /nowhere/program\n    environment: {mode: http, shutdown_timeout: 1s}\n"+patient+
		"  deaf:\n    fprocess: sleep 1000\n    environment: {mode: http, shutdown_timeout: 1s}\n"+zero+
		"  remote:\n    url: http://127.0.0.1:1\n", "WEIR_HOLD_TIMEOUT=3s")
	t.Run("requests", func(t *testing.T) {
		for name, want := range map[string]string{
			"crash": "cannot start: BackOff (ended with exit status 3)", "missing": "cannot start: BackOff (ended with exit status 127. A program is missing or not executable",
			"deaf": "within 3s", "remote": "within 3s",
		} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				r := p.get("/function/" + name)
				r.check(t, http.StatusServiceUnavailable, "function "+name+".default", want)
				if r.Header.Get("Retry-After") == "" {
					t.Error("no Retry-After")
				}
				if name == "remote" { // the response must not contain the address
					r.check(t, http.StatusServiceUnavailable, "see /system/function/remote.default")
					p.get("/system/function/remote").check(t, http.StatusOK, `"state":"starting"`, `"reason":"dial tcp 127.0.0.1:1: connect: connection refused"`)
				}
			})
		}
	})
	for _, pattern := range []string{
		`/nowhere/program: command not found`,
		`msg="requests rejected" function=crash\.default`, `msg="requests rejected" function=missing\.default`,
		`msg="requests rejected" function=deaf\.default`, `msg="requests rejected" function=remote\.default`,
		// The output of the handler, not that of fwatchdog.
		`ended with exit status 3 .*; last output: no database here"`,
	} {
		re := regexp.MustCompile(pattern)
		p.Until("the log has "+pattern, func() bool { return re.MatchString(p.Log.String()) })
	}
}

// TestClusterUnavailable: without the API server weir runs, is not ready, and says why.
//
//test:slow
func TestClusterUnavailable(t *testing.T) {
	t.Parallel()
	kubeconfig, server := filepath.Join(t.TempDir(), "kubeconfig"), programtest.FreeAddr(t)
	text := strings.ReplaceAll(`apiVersion: v1
kind: Config
clusters: [{name: c, cluster: {server: "http://ADDRESS"}}]
contexts: [{name: c, context: {cluster: c, user: u}}]
current-context: c
users: [{name: u, user: {token: confidential}}]
`, "ADDRESS", server)
	if err := os.WriteFile(kubeconfig, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	p := newProgram(t, "WEIR_KUBECONFIG="+kubeconfig, "WEIR_NAMESPACE=fn", "WEIR_POD_NAME=me", "WEIR_DRAIN_INTERVAL=0")
	p.Launch().WaitListening()
	p.get("/healthz").check(t, http.StatusServiceUnavailable)
	t.Run("requests", func(t *testing.T) { // each waits for the list of functions for some seconds
		for _, path := range []string{"/function/hello", "/function/hello.fn/x", "/status-functions", "/system/functions", "/a"} {
			t.Run(path, func(t *testing.T) {
				t.Parallel()
				host := "127.0.0.1"
				if path == "/a" {
					host = "hello.fn"
				}
				r := p.get(path, "Host: "+host)
				r.check(t, http.StatusServiceUnavailable, "not read the list of functions")
				if r.Header.Get("Retry-After") == "" {
					t.Error("no Retry-After")
				}
			})
		}
	})
	warning := regexp.MustCompile(`level=WARN .*` + regexp.QuoteMeta(server) + `.*connection refused`)
	p.Until("the log has the address and the reason", func() bool { return warning.MatchString(p.Log.String()) })
	if strings.Contains(p.FinalLog(), "confidential") {
		t.Error("the token is in the log")
	}
}

func TestNoKubeconfig(t *testing.T) {
	t.Parallel()
	if os.Getenv("KUBERNETES_SERVICE_HOST") != "" {
		t.Skip("runs in a pod")
	}
	for env, want := range map[string]string{"WEIR_KUBECONFIG=": "set WEIR_KUBECONFIG", "WEIR_KUBECONFIG=/nowhere/kubeconfig": "/nowhere/kubeconfig"} {
		p := newProgram(t, env, "WEIR_DRAIN_INTERVAL=0")
		p.Launch()
		p.WaitLog(want)
	}
}
