package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/openfaas/faas-provider/logs"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
)

// figlet has a value for each field that the API shows.
func figlet() *function.Function {
	return &function.Function{
		Ref: function.Ref{Name: "figlet", Namespace: "fn"}, Kind: function.KindDeployment,
		Spec: fleettest.DefaultSpec(), Replicas: 3, Created: time.Date(2026, 5, 4, 3, 2, 1, 0, time.UTC),
		InvalidSettings: []function.InvalidSetting{{Object: "Deployment fn/figlet, label", Key: "weir/min", Value: "x", Expected: "a number"}},
		Info: function.OpenFaaSInfo{
			Image: "ghcr.io/x/figlet:1", EnvProcess: "figlet", EnvVars: map[string]string{"a": "b"},
			Constraints: []string{"node=1"}, Secrets: []string{"s"},
			Labels: map[string]string{"faas_function": "figlet"}, Annotations: map[string]string{"topic": "t"},
			Limits: &function.Resources{Memory: "128Mi", CPU: "1"}, Requests: &function.Resources{Memory: "64Mi"}, ReadOnly: true,
		},
	}
}

const figletJSON = `{"name":"figlet","image":"ghcr.io/x/figlet:1","namespace":"fn","envProcess":"figlet","envVars":{"a":"b"},` +
	`"constraints":["node=1"],"secrets":["s"],"labels":{"faas_function":"figlet"},"annotations":{"topic":"t"},` +
	`"limits":{"memory":"128Mi","cpu":"1"},"requests":{"memory":"64Mi"},"readOnlyRootFilesystem":true,` +
	`"replicas":3,"createdAt":"2026-05-04T03:02:01Z"`

// checkJSON compares two JSON texts, without regard to spaces and order of keys.
func checkJSON(t *testing.T, what, got, want string) {
	t.Helper()
	var g, w any
	if err := json.Unmarshal([]byte(got), &g); err != nil {
		t.Errorf("%s: %v: %s", what, err, got)
		return
	}
	if err := json.Unmarshal([]byte(want), &w); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(g, w) {
		t.Errorf("%s:\n got %s\nwant %s", what, got, want)
	}
}

func TestReadRoutes(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, func(c *testConfig) {
		c.Explain = func(ref function.Ref) (any, fleet.Symptoms) {
			return map[string]string{"why": "of " + ref.String()}, fleet.Symptoms{}
		}
	})
	a.fleet.Put(figlet())
	const asleep = `{"name":"asleep","image":"","namespace":"fn","labels":{},"annotations":{}}`
	const echo = `{"name":"echo","image":"","namespace":"fn","labels":{},"annotations":{},"replicas":1,"availableReplicas":1}`
	const far = `{"name":"echo","image":"","namespace":"far","labels":{},"annotations":{},"replicas":1,"availableReplicas":1}`
	const farPod = `{"name":"echo-1","state":"started","nature":"plain","room":true}`
	for target, want := range map[string]string{
		"/system/functions":                   "[" + asleep + "," + echo + "," + figletJSON + "}]",
		"/system/functions?namespace=fn":      "[" + asleep + "," + echo + "," + figletJSON + "}]",
		"/system/functions?namespace=far":     "[" + far + "]",
		"/system/functions?namespace=nowhere": "[]",
		"/system/function/figlet": figletJSON + `,"autoscaling":{"why":"of figlet.fn"},"health":{"trouble":"Invalid setting"},` +
			`"faults":[{"object":"Deployment fn/figlet, label","key":"weir/min","value":"x","expected":"a number"}]}`,
		"/system/function/echo?namespace=far&usage=1": strings.TrimSuffix(far, "}") + `,"autoscaling":{"why":"of echo.far"},"pods":[` + farPod + `]}`,
		"/system/function/echo.far?namespace=fn":      strings.TrimSuffix(far, "}") + `,"autoscaling":{"why":"of echo.far"},"pods":[` + farPod + `]}`,
		"/system/namespaces":                          `["far","fn"]`,
		"/system/info": `{"provider":{"provider":"weir","orchestration":"kubernetes","version":{"sha":"abc","release":"v1.2.3"}},` +
			`"version":{"sha":"abc","release":"v1.2.3"}}`,
		"/status-function/echo":   `{"NumberReady":1,"numberRequested":1,"NumberRequested":1,"PodType":"Deployment","Visibility":"Public","Name":"echo"}`,
		"/status-function/figlet": `{"NumberReady":0,"numberRequested":3,"NumberRequested":3,"PodType":"Deployment","Visibility":"Public","Name":"figlet"}`,
		"/status-functions": `[{"NumberReady":0,"numberRequested":0,"NumberRequested":0,"PodType":"Deployment","Visibility":"Public","Name":"asleep"},` +
			`{"NumberReady":1,"numberRequested":1,"NumberRequested":1,"PodType":"Deployment","Visibility":"Public","Name":"echo"},` +
			`{"NumberReady":1,"numberRequested":1,"NumberRequested":1,"PodType":"Deployment","Visibility":"Public","Name":"echo.far"},` +
			`{"NumberReady":0,"numberRequested":3,"NumberRequested":3,"PodType":"Deployment","Visibility":"Public","Name":"figlet"}]`,
	} {
		rec := a.request("GET", target, "", withPassword)
		if rec.Code != 200 || rec.Header().Get("Content-Type") != "application/json" {
			t.Errorf("%s: %d %q", target, rec.Code, rec.Header().Get("Content-Type"))
		}
		checkJSON(t, target, rec.Body.String(), want)
	}
	if got := a.request("GET", "/status-function/echo", "", nil).Body.String(); !strings.HasPrefix(got, `{"NumberReady":1,"numberRequested":1,`) {
		t.Errorf("some clients of SlimFaas search the text: %q", got)
	}
	if rec := a.request("GET", "/system/functions?namespace=No", "", withPassword); rec.Code != 400 {
		t.Errorf("an invalid namespace: %d", rec.Code)
	}
	for range 3 {
		a.request("GET", "/function/echo", "", nil)
	}
	if got := a.request("GET", "/system/function/echo", "", withPassword).Body.String(); !strings.Contains(got, `"invocationCount":3`) {
		t.Errorf("after three requests: %s", got)
	}
}

func TestPodStatuses(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	fn := fleettest.NewFunction("looping", 4, 4)
	fn.Namespace = "fn"
	fn.Pods[0].Reason, fn.Pods[0].LastExit = "BackOff", "2026-05-04T03:02:01Z: exit status 3"
	a.fleet.Put(fn)
	pods := a.fleet.Get(fn.Ref).Pods()
	pods[1].SetStatus(fleettest.WatchdogStatus(4, 2))
	pods[2].SetStatus(fleettest.NoResourcesStatus)
	pods[3].MarkStopping()
	rec := a.request("GET", "/system/function/looping", "", withPassword)
	var got struct{ Pods []map[string]any }
	if err := json.Unmarshal(rec.Body.Bytes(), &got); err != nil {
		t.Fatal(err)
	}
	want := []map[string]any{
		{"name": "looping-0", "state": "starting", "nature": "unknown", "room": false, "reason": "BackOff", "lastExit": fn.Pods[0].LastExit},
		{"name": "looping-1", "state": "started", "nature": "watchdog", "room": true},
		{"name": "looping-2", "state": "started", "nature": "watchdog", "room": false, "guarded": true},
		{"name": "looping-3", "state": "stopping", "nature": "unknown", "room": false},
	}
	if !reflect.DeepEqual(got.Pods, want) {
		t.Errorf("\n got %v\nwant %v", got.Pods, want)
	}
}

func TestScaleFunction(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	const path = "/system/scale-function/echo"
	for _, c := range []struct {
		target, body string
		want         int
		scales       string
	}{
		{path, `{"serviceName":"echo","replicas":3}`, 202, "echo.fn=3"},
		{path, `{"serviceName":"echo","replicas":0}`, 202, "echo.fn=0"},
		{path, `{"replicas":20}`, 202, "echo.fn=20"},
		{path, `{"serviceName":"echo","replicas":2,"namespace":"far"}`, 202, "echo.far=2"},
		{path + "?namespace=far", `{"replicas":2}`, 202, "echo.far=2"},
		{path + ".far", `{"serviceName":"echo.far","replicas":2}`, 202, "echo.far=2"},
		{path, `{"replicas":21}`, 400, ""},
		{path, `{"replicas":18446744073709551615}`, 400, ""},
		{path, `{"replicas":-1}`, 400, ""},
		{path, `{"replicas":1.5}`, 400, ""},
		{path, `{"serviceName":"echo"}`, 400, ""},
		{path, `{"serviceName":"asleep","replicas":1}`, 400, ""},
		{path, `{"replicas":1,"namespace":"No"}`, 400, ""},
		{path, `{"replicas":1,"namespace":"nowhere"}`, 404, ""},
		{path, ``, 400, ""},
		{path, `[1]`, 400, ""},
		{path, `{"serviceName":"` + strings.Repeat("x", maxScaleBody) + `","replicas":1}`, 413, ""},
	} {
		rec := a.request("POST", c.target, c.body, withPassword)
		_, scales := a.provider.TakeCalls()
		if rec.Code != c.want || strings.Join(scales, " ") != c.scales {
			t.Errorf("%s %.60s: %d %s, scaled %q; want %d, %q", c.target, c.body, rec.Code, rec.Body, scales, c.want, c.scales)
		}
	}
	for err, want := range map[error]int{
		function.ErrNotScalable: 409, function.ErrConflict: 409, function.ErrNotFound: 404, function.ErrForbidden: 403, function.ErrUnavailable: 503,
	} {
		a.provider.FailScale(fmt.Errorf("scale: %w: do this", err))
		rec := a.request("POST", path, `{"replicas":1}`, withPassword)
		if rec.Code != want || !strings.Contains(rec.Body.String(), "do this") || (want == 503) != (rec.Header().Get("Retry-After") != "") {
			t.Errorf("%v: %d %s", err, rec.Code, rec.Body)
		}
	}
}

func TestNotImplemented(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for _, c := range []struct{ method, target string }{
		{"POST", "/system/functions"}, {"PUT", "/system/functions"}, {"DELETE", "/system/functions"},
		{"POST", "/system/namespace/x"}, {"GET", "/system/namespace/"},
		{"GET", "/system/secrets"}, {"POST", "/system/secrets"},
	} {
		rec := a.request(c.method, c.target, "{}", withPassword)
		if rec.Code != 501 || !strings.Contains(rec.Body.String(), "WEIR_") {
			t.Errorf("%s %s: %d %s", c.method, c.target, rec.Code, rec.Body)
		}
	}
	rec := a.request("PATCH", "/system/functions", "", withPassword)
	if rec.Code != 405 || rec.Header().Get("Allow") != "GET, POST, PUT, DELETE" {
		t.Errorf("PATCH: %d, Allow %q", rec.Code, rec.Header().Get("Allow"))
	}
}

// TestFaasCLI sends the requests of faas-cli, and decodes the responses into
// types with the same JSON names as its own.
func TestFaasCLI(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	a.fleet.Put(figlet())
	send := func(method, path, body string, admin bool) *http.Response {
		t.Helper()
		rec := a.request(method, path, body, func(r *http.Request) {
			r.Header.Set("User-Agent", "faas-cli/dev (openfaas; linux; amd64)")
			if admin {
				withPassword(r)
				r.Header.Set("Content-Type", "application/json")
			} else {
				r.Header.Set("Content-Type", "text/plain")
			}
		})
		return rec.Result()
	}
	type status struct {
		Name              string             `json:"name"`
		Image             string             `json:"image"`
		InvocationCount   float64            `json:"invocationCount,omitempty"`
		Replicas          uint64             `json:"replicas,omitempty"`
		AvailableReplicas uint64             `json:"availableReplicas,omitempty"`
		Labels            *map[string]string `json:"labels,omitempty"`
		CreatedAt         time.Time          `json:"createdAt,omitempty"`
	}
	var list []status
	if resp := send("GET", "/system/functions?namespace=fn", "", true); resp.StatusCode != 200 || json.NewDecoder(resp.Body).Decode(&list) != nil || len(list) != 3 {
		t.Errorf("list: %d %+v", resp.StatusCode, list)
	}
	var one status
	if resp := send("GET", "/system/function/figlet?namespace=fn&usage=1", "", true); resp.StatusCode != 200 || json.NewDecoder(resp.Body).Decode(&one) != nil ||
		one.Image != "ghcr.io/x/figlet:1" || one.Replicas != 3 || (*one.Labels)["faas_function"] != "figlet" {
		t.Errorf("describe: %+v", one)
	}
	if resp := send("GET", "/system/function/nobody?usage=1", "", true); resp.StatusCode != 404 {
		t.Errorf("describe an unknown function: %d", resp.StatusCode)
	}
	if resp := send("GET", "/system/functions", "", false); resp.StatusCode != 401 {
		t.Errorf("list without login: %d", resp.StatusCode)
	}
	if resp := send("POST", "/function/echo.fn?a=b", "body", false); resp.StatusCode != 200 {
		t.Errorf("invoke: %d", resp.StatusCode)
	}
	if resp := send("POST", "/system/scale-function/echo", `{"serviceName":"echo","replicas":2}`, true); resp.StatusCode != 202 {
		t.Errorf("scale: %d", resp.StatusCode)
	}
	var info struct {
		Provider struct{ Provider, Orchestration string }
		Version  struct{ Release, SHA string }
	}
	if resp := send("GET", "/system/info", "", true); json.NewDecoder(resp.Body).Decode(&info) != nil || info.Provider.Provider != "weir" || info.Version.Release != "v1.2.3" {
		t.Errorf("version: %+v", info)
	}
}

// TestRealFaasCLI runs the faas-cli in the directory WEIR_KUBE_BIN, or else that in PATH.
//
//test:slow
func TestRealFaasCLI(t *testing.T) {
	t.Parallel()
	cli, err := exec.LookPath(filepath.Join(os.Getenv("WEIR_KUBE_BIN"), "faas-cli"))
	if err != nil {
		if cli, err = exec.LookPath("faas-cli"); err != nil {
			t.Skip("faas-cli is neither in WEIR_KUBE_BIN nor in PATH (make e2e-deps builds it)")
		}
	}
	d := &fakeDeployer{delay: 50 * time.Millisecond, logs: func(_ context.Context, r logs.Request, yield func(logs.Message) error) error {
		return yield(logs.Message{Name: r.Name, Text: "a log line"})
	}}
	a := newAPIFixture(t, withFakeDeployer(d))
	a.fleet.Put(figlet())
	broken := fleettest.NewFunction("broken.fn", 1, 1)
	broken.Ref = function.Ref{Name: "broken", Namespace: "fn"}
	broken.Pods[0].Reason, broken.Pods[0].Message = "ErrImagePull", "no such image"
	a.fleet.Put(broken)
	server := httptest.NewServer(a.handler)
	defer server.Close()
	store := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"version":"0.2.0","functions":[{"name":"cows","title":"cows","fprocess":"node show_cow.js","images":{"x86_64":"i:1"}}]}`)
	}))
	defer store.Close()
	home := t.TempDir()
	run := func(stdin string, args ...string) (string, error) {
		cmd := exec.CommandContext(t.Context(), cli, args...)
		cmd.Env = []string{"HOME=" + home, "OPENFAAS_CONFIG=" + home, "OPENFAAS_URL=" + server.URL, "PATH=" + os.Getenv("PATH")}
		cmd.Dir, cmd.Stdin = home, strings.NewReader(stdin)
		out, err := cmd.CombinedOutput()
		t.Logf("faas-cli %s: %v\n%s", strings.Join(args, " "), err, out)
		return string(out), err
	}
	expect := func(stdin string, wants []string, args ...string) {
		t.Helper()
		out, err := run(stdin, args...)
		if err != nil {
			t.Errorf("%v: %v", args, err)
		}
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Errorf("%v: no %q", args, want)
			}
		}
	}
	if out, err := run("", "list"); err == nil || !strings.Contains(strings.ToLower(out), "unauthorized") {
		t.Errorf("list before login: %v %s", err, out)
	}
	expect(apiPassword, []string{"credentials saved"}, "login", "-u", apiUser, "--password-stdin")
	expect("", []string{"asleep", "echo", "figlet", "Replicas"}, "list")
	expect("", []string{"ghcr.io/x/figlet:1"}, "list", "--verbose", "-n", "fn")
	expect("", []string{"Name:", "figlet", "Not Ready", "faas_function: figlet"}, "describe", "figlet")
	expect("", []string{"Ready", "/function/echo.far"}, "describe", "echo", "-n", "far")
	expect("a body", []string{"POST /?q=1 a body"}, "invoke", "echo", "--query", "q=1")
	expect("a body", []string{"PUT / a body"}, "invoke", "echo", "-n", "far", "-m", "PUT")
	expect("", []string{"fn", "far"}, "namespaces")
	expect("", []string{"weir", "kubernetes", "v1.2.3"}, "version", "--warn-update=false")
	if out, _ := run("", "describe", "nobody"); !strings.Contains(strings.ToLower(out), "no such function") {
		t.Errorf("describe an unknown function: %s", out)
	}

	expect("", []string{"Deployed. 202 Accepted", "/function/new"}, "deploy", "--image", "i:1", "--name", "new", "--label", "a=b", "--secret", "key")
	expect("", []string{"Deployed. 202 Accepted"}, "deploy", "--image", "i:2", "--name", "new")
	expect("", []string{"weir/not-started: scaled to zero"}, "describe", "new")
	expect("", []string{"Removing old function", "Deployed. 202 Accepted"}, "deploy", "--image", "i:3", "--name", "new", "--replace", "--update=false")
	expect("", []string{"Deployed. 202 Accepted"}, "store", "deploy", "cows", "--url", store.URL, "--platform", "x86_64")
	expect("", []string{"Removing old function"}, "remove", "new")
	if out, err := run("", "remove", "new"); err == nil || !strings.Contains(out, "No existing function") {
		t.Errorf("remove an unknown function: %s", out)
	}
	expect("", []string{"weir/not-started: ErrImagePull: no such image"}, "describe", "broken")
	expect("", []string{"Created: 202"}, "secret", "create", "key", "--from-literal", "hidden")
	expect("", []string{"already exists"}, "secret", "create", "key", "--from-literal", "hidden")
	expect("hidden", []string{"Updated: 202"}, "secret", "update", "key")
	expect("", []string{"key"}, "secret", "list")
	expect("", []string{"OK"}, "secret", "remove", "key")
	expect("", []string{"a log line"}, "logs", "echo")
	for _, err := range []error{function.ErrInvalid, function.ErrConflict, function.ErrForbidden, function.ErrUnavailable} {
		d.fail(fmt.Errorf("%w: do this", err))
		for _, args := range [][]string{
			{"deploy", "--image", "i", "--name", "x"}, {"remove", "cows"}, {"logs", "echo"},
			{"secret", "list"}, {"secret", "update", "key", "--from-literal", "hidden"}, {"secret", "remove", "key"},
		} {
			if out, _ := run("", args...); !strings.Contains(out, "do this") {
				t.Errorf("%v, %v: %s", args, err, out)
			}
		}
	}
}

// TestIgnoredDependencies: the description of a function shows a dependency that closes a cycle.
func TestIgnoredDependencies(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	for name, dependency := range map[string]string{"a": "b", "b": "a"} {
		fn := &function.Function{Ref: function.Ref{Name: name, Namespace: "fn"}, Spec: fleettest.DefaultSpec()}
		fn.Spec.DependsOn = []function.Ref{{Name: dependency, Namespace: "fn"}}
		a.fleet.Put(fn)
	}
	body := a.request("GET", "/system/function/b", "", withPassword).Body.String()
	if !strings.Contains(body, `"faults":[{"object":"function fn/b","key":"weir/depends-on","value":"a.fn"`) {
		t.Errorf("b: %s", body)
	}
	if body := a.request("GET", "/system/function/a", "", withPassword).Body.String(); strings.Contains(body, "faults") {
		t.Errorf("a: %s", body)
	}
}
