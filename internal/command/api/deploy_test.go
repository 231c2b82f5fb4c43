package api

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/openfaas/faas-provider/logs"
	"github.com/openfaas/faas-provider/types"

	"github.com/weir-run/weir/internal/base/function"
	"github.com/weir-run/weir/internal/scale/fleet"
	"github.com/weir-run/weir/test/support/fleettest"
	"github.com/weir-run/weir/test/support/programtest"
)

// fakeDeployer is a Deployer that stores everything in memory. The fleet gets its functions
// after a delay, as from a provider.
type fakeDeployer struct {
	fleet   *fleet.Fleet
	delay   time.Duration
	warning string // of Deploy
	logs    func(context.Context, logs.Request, func(logs.Message) error) error

	mu        sync.Mutex
	calls     int
	err       error // of all methods
	functions map[function.Ref]types.FunctionDeployment
	secrets   map[string]types.Secret // by NAME.NAMESPACE
}

// withFakeDeployer returns a change of a Config that adds a Deployer.
func withFakeDeployer(d *fakeDeployer) func(*testConfig) {
	return func(c *testConfig) {
		d.fleet, c.Deployer = c.Fleet, d
		d.functions, d.secrets = map[function.Ref]types.FunctionDeployment{}, map[string]types.Secret{}
	}
}

// save stores a value under a key, as POST (create) and PUT (update) do.
func save[K comparable, V any](all map[K]V, key K, value V, update bool) error {
	if _, exists := all[key]; exists && !update {
		return fmt.Errorf("%w: %v exists", function.ErrConflict, key)
	} else if !exists && update {
		return fmt.Errorf("%w: %v", function.ErrNotFound, key)
	}
	all[key] = value
	return nil
}

func remove[K comparable, V any](all map[K]V, key K) error {
	if _, exists := all[key]; !exists {
		return fmt.Errorf("%w: %v", function.ErrNotFound, key)
	}
	delete(all, key)
	return nil
}

// start counts a call, and locks d until unlock is called.
func (d *fakeDeployer) start() (unlock func(), err error) {
	d.mu.Lock()
	d.calls++
	return d.mu.Unlock, d.err
}

func (d *fakeDeployer) fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *fakeDeployer) Deploy(ctx context.Context, f *types.FunctionDeployment, update bool) error {
	unlock, err := d.start()
	defer unlock()
	if err != nil {
		return err
	}
	ref := function.Ref{Name: f.Service, Namespace: f.Namespace}
	if err := save(d.functions, ref, *f, update); err != nil {
		return err
	}
	fn := &function.Function{Ref: ref, Kind: function.KindDeployment, Spec: fleettest.DefaultSpec(), Info: function.OpenFaaSInfo{Image: f.Image}}
	if f.Annotations != nil {
		fn.Info.Annotations = *f.Annotations
	}
	if d.warning != "" {
		function.WarningsOf(ctx).Add(d.warning)
	}
	time.AfterFunc(d.delay, func() { d.fleet.Put(fn) })
	return nil
}

func (d *fakeDeployer) Remove(_ context.Context, ref function.Ref) error {
	unlock, err := d.start()
	defer unlock()
	if err != nil {
		return err
	}
	time.AfterFunc(d.delay, func() { d.fleet.Delete(ref) })
	return remove(d.functions, ref)
}

func (d *fakeDeployer) Secrets(_ context.Context, namespace string) (all []types.Secret, err error) {
	unlock, err := d.start()
	defer unlock()
	for _, s := range d.secrets {
		if s.Namespace == namespace {
			all = append(all, s)
		}
	}
	return all, err
}

func (d *fakeDeployer) SaveSecret(_ context.Context, s *types.Secret, update bool) error {
	unlock, err := d.start()
	defer unlock()
	if err != nil {
		return err
	}
	return save(d.secrets, s.Name+"."+s.Namespace, *s, update)
}

func (d *fakeDeployer) RemoveSecret(_ context.Context, namespace, name string) error {
	unlock, err := d.start()
	defer unlock()
	if err != nil {
		return err
	}
	return remove(d.secrets, name+"."+namespace)
}

func (d *fakeDeployer) Logs(ctx context.Context, r logs.Request, yield func(logs.Message) error) error {
	unlock, err := d.start()
	unlock()
	if err != nil {
		return err
	}
	return d.logs(ctx, r, yield)
}

func TestDeployFunction(t *testing.T) {
	t.Parallel()
	d := &fakeDeployer{}
	a := newAPIFixture(t, withFakeDeployer(d))
	for _, c := range []struct {
		method, query, body string
		want                int
		text                string
	}{
		{"PUT", "", `{"service":"new","image":"i:1"}`, 404, "new.fn"},
		{"POST", "", `{"service":"new","image":"i:1","annotations":{"a":"b","weir/not-started":"x"}}`, 202, ""},
		{"POST", "", `{"service":"new","image":"i:1"}`, 409, "new.fn exists"},
		{"PUT", "", `{"service":"new","image":"i:2"}`, 202, ""},
		{"POST", "", `{"service":"new","image":"i:1","namespace":"far"}`, 202, ""},
		{"POST", "?namespace=query", `{"service":"new","image":"i:1","namespace":"far"}`, 202, ""},
		{"POST", "", `{"service":"new.dotted","image":"i:1"}`, 202, ""},
		{"POST", "", `{"service":"New","image":"i:1"}`, 400, "lower case"},
		{"POST", "", `{"service":"../x","image":"i:1"}`, 400, "lower case"},
		{"POST", "", `{"service":"x","namespace":"a/b","image":"i:1"}`, 400, "lower case"},
		{"POST", "", `{"image":"i:1"}`, 400, "not a function name"},
		{"POST", "", `{"service":"weir","image":"i:1"}`, 400, "host name of weir"},
		{"PUT", "", `{"service":"localhost","image":"i:1"}`, 400, "host name of weir"},
		{"POST", "", ``, 400, `{"service":"NAME","image":"IMAGE"}`},
		{"POST", "", `service: x`, 400, `{"service":"NAME","image":"IMAGE"}`},
		{"POST", "", `{"service":"x","envVars":{"a":1}}`, 400, "envVars"},
		{"POST", "", `{"service":"` + strings.Repeat("x", maxDeployBody) + `"}`, 413, "bytes"},
		{"DELETE", "?namespace=far", `{"functionName":"new"}`, 202, ""},
		{"DELETE", "", `{"functionName":"new","namespace":"query"}`, 202, ""},
		{"DELETE", "", `{"functionName":"new","namespace":"query"}`, 404, "new.query"},
		{"DELETE", "", `{"service":"new"}`, 400, "not a function name"},
		{"DELETE", "", ``, 400, `{"functionName":"NAME"}`},
	} {
		rec := a.request(c.method, "/system/functions"+c.query, c.body, withPassword)
		if rec.Code != c.want || !strings.Contains(rec.Body.String(), c.text) {
			t.Errorf("%s %s %.70s: %d %s, want %d %s", c.method, c.query, c.body, rec.Code, rec.Body, c.want, c.text)
		}
	}
	var names []string
	for ref, f := range d.functions {
		names = append(names, ref.String()+"="+f.Image)
	}
	slices.Sort(names)
	if got := strings.Join(names, " "); got != "new.dotted=i:1 new.fn=i:2" {
		t.Errorf("the Deployer has %s", got)
	}
}

func TestDeployResponseHasWarnings(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, withFakeDeployer(&fakeDeployer{warning: "too big"}))
	if got := a.request("POST", "/system/functions", `{"service":"new"}`, withPassword); got.Code != 202 || got.Body.String() != "Warning: too big\n" {
		t.Errorf("%d %q", got.Code, got.Body)
	}
}

func TestDeployWarnsOfATopic(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, withFakeDeployer(&fakeDeployer{}))
	got := a.request("POST", "/system/functions", `{"service":"new","annotations":{"topic":"orders"}}`, withPassword)
	if got.Code != 202 || !strings.Contains(got.Body.String(), "#messages-from-a-broker") {
		t.Errorf("%d %q", got.Code, got.Body)
	}
}

func TestNotStartedAnnotationIsNotDeployed(t *testing.T) {
	t.Parallel()
	d := &fakeDeployer{}
	a := newAPIFixture(t, withFakeDeployer(d))
	a.request("POST", "/system/functions", `{"service":"new","annotations":{"a":"b","weir/not-started":"x"}}`, withPassword)
	if got := *d.functions[function.Ref{Name: "new", Namespace: "fn"}].Annotations; len(got) != 1 || got["a"] != "b" {
		t.Errorf("annotations %v", got)
	}
}

// TestNewFunctionIsKnown: the response to a change comes after the fleet has it.
func TestNewFunctionIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &fakeDeployer{delay: time.Second}
		handler, _ := newAPI(t, func(c *testConfig) { withFakeDeployer(d)(c); c.Password = apiPassword; c.User = apiUser })
		a := &apiFixture{handler: handler}
		for _, c := range []struct {
			method, body string
			want         int // of the next request
		}{
			{"POST", `{"service":"new"}`, 200},
			{"DELETE", `{"functionName":"new"}`, 404},
		} {
			if rec := a.request(c.method, "/system/functions", c.body, withPassword); rec.Code != 202 {
				t.Errorf("%s: %d %s", c.method, rec.Code, rec.Body)
			}
			if rec := a.request("GET", "/status-function/new", "", nil); rec.Code != c.want {
				t.Errorf("after %s: %d, want %d", c.method, rec.Code, c.want)
			}
		}
		d.delay = time.Hour
		start := time.Now()
		if rec := a.request("POST", "/system/functions", `{"service":"new"}`, withPassword); rec.Code != 202 || time.Since(start) != fleetUpdateTimeout {
			t.Errorf("a slow provider: %d after %s", rec.Code, time.Since(start))
		}
		synctest.Wait()
	})
}

func TestDeployerErrors(t *testing.T) {
	t.Parallel()
	d := &fakeDeployer{}
	a := newAPIFixture(t, withFakeDeployer(d))
	for _, c := range []struct{ method, target, body string }{
		{"POST", "/system/functions", `{"service":"new"}`},
		{"DELETE", "/system/functions", `{"functionName":"new"}`},
		{"GET", "/system/secrets", ""},
		{"PUT", "/system/secrets", `{"name":"key","value":"hidden"}`},
		{"DELETE", "/system/secrets", `{"name":"key"}`},
		{"GET", "/system/logs?name=echo", ""},
	} {
		for err, want := range map[error]int{
			function.ErrInvalid: 400, function.ErrForbidden: 403, function.ErrNotFound: 404, function.ErrConflict: 409,
			function.ErrUnavailable: 503, context.DeadlineExceeded: 503,
		} {
			d.fail(fmt.Errorf("%w: do this", err))
			rec := a.request(c.method, c.target, c.body, withPassword)
			if rec.Code != want || !strings.Contains(rec.Body.String(), "do this") || (want == 503) != (rec.Header().Get("Retry-After") != "") {
				t.Errorf("%s %s, %v: %d %s", c.method, c.target, err, rec.Code, rec.Body)
			}
		}
	}
}

func TestSecrets(t *testing.T) {
	t.Parallel()
	const value = "hidden"
	var log programtest.Log
	d := &fakeDeployer{}
	a := newAPIFixture(t, func(c *testConfig) { withFakeDeployer(d)(c); c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	for _, c := range []struct {
		method, query, body string
		want                int
		text                string
	}{
		{"GET", "", "", 200, "[]\n"},
		{"PUT", "", `{"name":"key","value":"hidden"}`, 404, "key.fn"},
		{"POST", "", `{"name":"key","value":"hidden","rawValue":"aGlkZGVu"}`, 202, ""},
		{"POST", "", `{"name":"key","value":"hidden"}`, 409, "key.fn"},
		{"PUT", "", `{"name":"key","value":"hidden"}`, 202, ""},
		{"POST", "", `{"name":"my.key","namespace":"far","value":"hidden"}`, 202, ""},
		{"GET", "", "", 200, `[{"name":"key","namespace":"fn"}]` + "\n"},
		{"GET", "?namespace=far", "", 200, `[{"name":"my.key","namespace":"far"}]` + "\n"},
		{"GET", "?namespace=No", "", 400, "namespace"},
		{"POST", "", `{"name":"key","namespace":"a/b","value":"hidden"}`, 400, "namespace"},
		{"POST", "", `{"name":"key","value":["hidden"]}`, 400, "value has the wrong type"},
		{"POST", "", `{"name":"key","rawValue":"hidden!"}`, 400, "expected"},
		{"POST", "", `name=key&value=hidden`, 400, "expected"},
		{"DELETE", "", `{"name":"my.key","namespace":"far"}`, 202, ""},
		{"DELETE", "", `{"name":"my.key","namespace":"far"}`, 404, "my.key.far"},
	} {
		rec := a.request(c.method, "/system/secrets"+c.query, c.body, withPassword)
		if rec.Code != c.want || !strings.Contains(rec.Body.String(), c.text) {
			t.Errorf("%s %s %s: %d %s, want %d %s", c.method, c.query, c.body, rec.Code, rec.Body, c.want, c.text)
		}
		if strings.Contains(rec.Body.String(), value) {
			t.Errorf("%s %s: the response contains the value: %s", c.method, c.body, rec.Body)
		}
	}
	if text := log.String(); !strings.Contains(text, `"secret created by request" secret=key.fn`) || strings.Contains(text, value) || strings.Contains(text, "aGlkZGVu") {
		t.Errorf("log:\n%s", text)
	}
	if got := d.secrets["key.fn"].Value; got != value {
		t.Errorf("the Deployer got %q", got)
	}
}

func TestNotStartedReason(t *testing.T) {
	t.Parallel()
	a := newAPIFixture(t, nil)
	why := func(fn *function.Function) string {
		t.Helper()
		a.fleet.Put(fn)
		return notStartedReason(a.fleet.Get(fn.Ref))
	}
	fn := fleettest.NewFunction("broken", 4, 3)
	fn.Pods[0].Reason, fn.Pods[0].Message = "ErrImagePull", "no such image i:1"
	fn.Pods[1].Reason, fn.Pods[1].Message = "ErrImagePull", "no such image i:1 (another pod)"
	fn.Pods[2].Reason, fn.Pods[2].LastExit = "CrashLoopBackOff", "Error, exit code 1"
	fn.Reason, fn.Message = "FailedCreate", "exceeded quota"
	if got, want := why(fn), "ErrImagePull: no such image i:1; CrashLoopBackOff: Error, exit code 1; FailedCreate: exceeded quota"; got != want {
		t.Errorf("\n got %s\nwant %s", got, want)
	}
	stopped := fleettest.NewFunction("stopped", 0, 0)
	stopped.Spec.Stopped = true
	if got := why(stopped); !strings.Contains(got, "weir/stopped") {
		t.Error(got)
	}
	if got := why(fleettest.NewFunction("idle", 0, 0)); !strings.Contains(got, "zero") {
		t.Error(got)
	}
	if got := why(fleettest.NewFunction("starting", 1, 1)); got != "" {
		t.Error(got)
	}
	if rec := a.request("GET", "/system/function/broken.ns", "", withPassword); !strings.Contains(rec.Body.String(), `"annotations":{"weir/not-started":"ErrImagePull: no such`) {
		t.Errorf("%s", rec.Body)
	}
	if fn.Info.Annotations != nil {
		t.Errorf("the function has changed: %v", fn.Info.Annotations)
	}
}

// BenchmarkListFunctions lists 1,000 functions.
func BenchmarkListFunctions(b *testing.B) {
	a := newAPIFixture(b, nil)
	for i := range 1000 {
		fn := figlet()
		fn.Name = fmt.Sprintf("figlet-%d", i)
		a.fleet.Put(fn)
	}
	for b.Loop() {
		if rec := a.request("GET", "/system/functions", "", withPassword); rec.Code != http.StatusOK {
			b.Fatal(rec.Code)
		}
	}
}
