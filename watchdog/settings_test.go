package watchdog

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/settings/settingstest"
	"github.com/weir-run/weir/internal/http/proxy"
)

// fromEnv calls FromEnv and checks that it restores the environment of this
// process, including the order. Tests that use it cannot run in parallel.
func fromEnv(t testing.TB, defaultMode Mode, environ ...string) (Config, error) {
	t.Helper()
	before := os.Environ()
	cfg, err := FromEnv(environ, defaultMode)
	if after := os.Environ(); !slices.Equal(before, after) {
		t.Errorf("the environment of the process has changed:\n%q\n%q", before, after)
	}
	return cfg, err
}

func mustConfig(t testing.TB, defaultMode Mode, environ ...string) Config {
	t.Helper()
	cfg, err := FromEnv(environ, defaultMode) // not fromEnv: parallel tests use this
	if err != nil {
		t.Fatalf("%q: %v", environ, err)
	}
	return cfg
}

func mustThreshold(t testing.TB, text string) Threshold {
	m, err := ParseThreshold(text)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func TestDefaults(t *testing.T) {
	streaming := Config{
		Mode: ModeStreaming, Command: []string{"cat"},
		Port: 8080, MetricsPort: 8081, StaticPath: "/home/app/public",
		ReadTimeout: 30 * time.Second, WriteTimeout: 30 * time.Second, ExecTimeout: 30 * time.Second,
		ClientTimeout: time.Minute, MaxHeader: 64 << 10, ExemptProbes: true, AwakeWhileBusy: true, HandlerSleep: "stop",
		HealthcheckInterval: 5 * time.Second, ShutdownTimeout: 30 * time.Second, KillGrace: 5 * time.Second,
		ContentType: "application/octet-stream", CGIHeaders: true,
		QueueTimeout: 30 * time.Second, MaxMemory: mustThreshold(t, "90%"), MaxFds: mustThreshold(t, "90%"), MaxPids: mustThreshold(t, "90%"),
		MinDisk: mustThreshold(t, "1%"), DiskPath: "/tmp",
		PrefixLogs: true, LogBufferSize: 65536, LogFormat: "text", LogLevel: "info", CombineOutput: true, LockPath: "/tmp/.lock",
	}
	classic := streaming
	classic.Mode, classic.ExecTimeout, classic.QueueTimeout, classic.ContentType = ModeClassic, 0, 0, ""
	static := streaming
	static.Mode, static.Command = ModeStatic, nil
	inproc := static
	inproc.Mode = ModeInproc

	for _, c := range []struct {
		name        string
		defaultMode Mode
		environ     []string
		want        Config
	}{
		{"fwatchdog", ModeStreaming, []string{"fprocess=cat"}, streaming},
		{"fwatchdog-classic", ModeClassic, []string{"fprocess=cat"}, classic},
		{"classic in fwatchdog", ModeStreaming, []string{"fprocess=cat", "mode=classic"}, classic},
		{"streaming in fwatchdog-classic", ModeClassic, []string{"fprocess=cat", "WATCHDOG_MODE=streaming"}, streaming},
		{"mode is for the handler in fwatchdog-classic", ModeClassic, []string{"fprocess=cat", "mode=production"}, classic},
		{"static has no command", ModeStreaming, []string{"mode=static", "fprocess=cat"}, static},
		{"library", ModeInproc, []string{"fprocess=cat", "mode=inproc"}, inproc},
		{"library, mode unset", ModeInproc, nil, inproc},
	} {
		t.Run(c.name, func(t *testing.T) {
			environ := append(c.environ, podVariable)
			got := mustConfig(t, c.defaultMode, environ...)
			c.want.Environ, c.want.unset = environ, got.unset
			if !reflect.DeepEqual(got, c.want) {
				t.Errorf("got  %+v\nwant %+v", got, c.want)
			}
		})
	}
	for _, m := range []Mode{ModeStreaming, ModeClassic, ModeStatic, ModeInproc} {
		got := DefaultConfig(m)
		want := map[Mode]Config{ModeStreaming: streaming, ModeClassic: classic, ModeStatic: static, ModeInproc: inproc}[m]
		want.Command, want.unset = nil, got.unset
		if !reflect.DeepEqual(got, want) {
			t.Errorf("DefaultConfig(%s)\ngot  %+v\nwant %+v", m, got, want)
		}
	}
}

// TestEverySetting sets each setting by its lower-case name and by
// WATCHDOG_<NAME>. TestPrecedence covers combinations.
func TestEverySetting(t *testing.T) {
	get := func(c Config, field string) any { return reflect.ValueOf(c).FieldByName(field).Interface() }
	for _, c := range []struct {
		name, field     string
		value, other    string // two different valid values
		want, wantOther any
		with            []string
	}{
		{"fprocess", "Command", `a  "b c" 'd'\ e`, "z", []string{"a", "b c", "d e"}, []string{"z"}, nil},
		{"function_process", "Command", "a b", "z", []string{"a", "b"}, []string{"z"}, nil},
		{"mode", "Mode", "serializing", "classic", ModeSerializing, ModeClassic, nil},
		{"port", "Port", "9000", "0", 9000, 0, nil},
		{"metrics_port", "MetricsPort", "9000", "65535", 9000, 65535, nil},
		{"listen_address", "ListenAddress", "127.0.0.1", "::1", "127.0.0.1", "::1", nil},
		{"upstream_url", "UpstreamURL", "http://127.0.0.1:5000/a/", "unix:///tmp/x.sock", "http://127.0.0.1:5000/a/", "unix:///tmp/x.sock", []string{"mode=http"}},
		{"http_upstream_url", "UpstreamURL", "http://[::1]:3000", "http://app", "http://[::1]:3000", "http://app", []string{"mode=http"}},
		{"static_path", "StaticPath", "/a", "b", "/a", "b", nil},
		{"static_listing", "StaticListing", "true", "false", true, false, nil},
		{"read_timeout", "ReadTimeout", "0", "1m30s", time.Duration(0), 90 * time.Second, nil},
		{"write_timeout", "WriteTimeout", "007", "1ns", 7 * time.Second, time.Nanosecond, nil},
		{"exec_timeout", "ExecTimeout", "60", "1.5h", time.Minute, 90 * time.Minute, nil},
		{"client_timeout", "ClientTimeout", "0", "60s", time.Duration(0), time.Minute, nil},
		{"healthcheck_interval", "HealthcheckInterval", "0", "60s", time.Duration(0), time.Minute, nil},
		{"shutdown_timeout", "ShutdownTimeout", "0s", "90", time.Duration(0), 90 * time.Second, nil},
		{"kill_grace", "KillGrace", "0", "100ms", time.Duration(0), 100 * time.Millisecond, nil},
		{"handler_sleep", "HandlerSleep", "hibernate", "stop", "hibernate", "stop", nil},
		{"hibernate_dir", "HibernateDir", "/a", "/b", "/a", "/b", nil},
		{"hibernate_timeout", "HibernateTimeout", "off", "1h", time.Duration(0), time.Hour, nil},
		{"deny_io_uring", "DenyIOUring", "true", "off", true, false, nil},
		{"awake_while_busy", "AwakeWhileBusy", "false", "on", false, true, nil},
		{"max_inflight", "MaxInflight", "64", "-1", 64, -1, nil},
		{"max_inflight", "MaxInflight", "auto:7", "auto", 7, 1000, nil},
		{"max_inflight", "AutoInflight", "auto:1", "8", true, false, nil},
		{"max_queue", "MaxQueue", "5", "0", 5, 0, []string{"max_inflight=1"}},
		{"queue_timeout", "QueueTimeout", "0", "2m", time.Duration(0), 2 * time.Minute, nil},
		{"ready_queue", "ReadyQueue", "8", "0", 8, 0, []string{"max_inflight=auto", "max_queue=8"}},
		{"exempt_probes", "ExemptProbes", "false", "true", false, true, nil},
		{"exempt_probe_paths", "ExemptProbePaths", "/a, /b", "/", "/a, /b", "/", nil},
		{"exempt_probe_user_agents", "ExemptProbeUserAgents", "a b,c", "x", "a b,c", "x", nil},
		{"max_memory", "MaxMemory", "87.5%", "200Mi", mustThreshold(t, "87.5%"), mustThreshold(t, "200Mi"), nil},
		{"max_fds", "MaxFds", "900", "off", mustThreshold(t, "900"), Threshold{}, nil},
		{"max_pids", "MaxPids", "100%", "1", mustThreshold(t, "100%"), mustThreshold(t, "1"), nil},
		{"min_disk", "MinDisk", "256Mi", "5%", mustThreshold(t, "256Mi"), mustThreshold(t, "5%"), nil},
		{"disk_path", "DiskPath", "/data", "x", "/data", "x", nil},
		{"disk_size", "DiskSize", "1Gi", "0", int64(1 << 30), int64(0), nil},
		{"stuck_timeout", "StuckTimeout", "5m", "off", 5 * time.Minute, time.Duration(0), nil},
		{"handler_max_requests", "HandlerMaxRequests", "500", "0", 500, 0, []string{"mode=http"}},
		{"handler_idle_timeout", "HandlerIdleTimeout", "5m", "off", 5 * time.Minute, time.Duration(0), []string{"mode=http"}},
		{"log_level", "LogLevel", "debug", "info", "debug", "info", nil},
		{"max_header", "MaxHeader", "1Mi", "4096", int64(1 << 20), int64(4096), nil},
		{"max_body", "MaxBody", "512Mi", "1G", int64(512 << 20), int64(1e9), nil},
		{"http_buffer_req_body", "BufferHTTP", "true", "false", true, false, nil},
		{"upstream_reuse", "Reuse", "true", "off", ReuseOn, ReuseOff, nil},
		{"buffer_http", "BufferHTTP", "1", "0", true, false, nil},
		{"content_type", "ContentType", "text/plain; charset=utf-8", "x", "text/plain; charset=utf-8", "x", nil},
		{"cgi_headers", "CGIHeaders", "false", "true", false, true, nil},
		{"cgi_response", "CGIResponse", "true", "false", true, false, nil},
		{"suppress_lock", "SuppressLock", "T", "F", true, false, nil},
		{"ready_path", "ReadyPath", "/healthz?deep=1", "/", "/healthz?deep=1", "/", nil},
		{"prefix_logs", "PrefixLogs", "0", "1", false, true, nil},
		{"log_buffer_size", "LogBufferSize", "-1", "1", -1, 1, nil},
		{"log_callid", "LogCallID", "true", "false", true, false, nil},
		{"log_call_id", "LogCallID", "True", "False", true, false, nil},
		{"log_format", "LogFormat", "json", "text", "json", "text", nil},
		{"jwt_auth", "JWTAuth", "true", "false", true, false, []string{"OPENFAAS_NAME=f", "OPENFAAS_NAMESPACE=n"}},
		{"jwt_auth_debug", "JWTAuthDebug", "true", "false", true, false, nil},
		{"jwt_auth_local", "JWTAuthLocal", "true", "false", true, false, nil},
		{"combine_output", "CombineOutput", "false", "true", false, true, nil},
		{"write_debug", "WriteDebug", "true", "false", true, false, nil},
		{"debug_headers", "DebugHeaders", "true", "false", true, false, nil},
		{"marshal_request", "MarshalRequest", "true", "false", true, false, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			base := append([]string{"WATCHDOG_FPROCESS=cat"}, c.with...)
			if strings.HasSuffix(c.name, "process") {
				base = c.with
			}
			prefixed := envPrefix + "_" + strings.ToUpper(c.name)
			for _, e := range []struct {
				variable string
				want     any
			}{
				{c.name + "=" + c.value, c.want},
				{prefixed + "=" + c.other, c.wantOther},
			} {
				got := mustConfig(t, ModeStreaming, append(slices.Clone(base), e.variable)...)
				if !reflect.DeepEqual(get(got, c.field), e.want) {
					t.Errorf("%s: %s is %#v, want %#v", e.variable, c.field, get(got, c.field), e.want)
				}
			}
			switch c.field {
			case "Command", "UpstreamURL", "Mode", "JWTAuth", "ReadyQueue":
				return // these must be set, or change other settings
			}
			got := mustConfig(t, ModeStreaming, append(slices.Clone(base), podVariable, c.name+"=", prefixed+"=", strings.ToUpper(c.name)+"="+c.value)...)
			if def := get(DefaultConfig(ModeStreaming), c.field); !reflect.DeepEqual(get(got, c.field), def) {
				t.Errorf("empty: %s is %#v, want the default %#v", c.field, get(got, c.field), def)
			}
		})
	}
}

func TestPrecedence(t *testing.T) {
	for name, c := range map[string]struct {
		environ []string
		want    int
	}{
		"WATCHDOG_ takes precedence":                  {[]string{"WATCHDOG_PORT=1", "port=2"}, 1},
		"WATCHDOG_ takes precedence in any order":     {[]string{"port=2", "WATCHDOG_PORT=1"}, 1},
		"empty means unset":                           {[]string{"port=2", "WATCHDOG_PORT="}, 2},
		"the last of equal names is used":             {[]string{"port=1", "port=2"}, 2},
		"upper-case names without prefix are ignored": {[]string{"PORT=1", "port=2", "Port=3"}, 2},
		"the default if everything is empty":          {[]string{"port=", "WATCHDOG_PORT="}, 8080},
	} {
		if got := mustConfig(t, ModeStreaming, append(c.environ, "fprocess=cat")...); got.Port != c.want {
			t.Errorf("%s: port %d, want %d", name, got.Port, c.want)
		}
	}
}

// If both names of a setting are set, the one that OpenFaaS prefers is used. A bool is true if
// either value is true.
func TestSettingsWithTwoNames(t *testing.T) {
	c := mustConfig(t, ModeStreaming, "fprocess=a", "function_process=b", "mode=http", "upstream_url=http://a", "http_upstream_url=http://b")
	if c.Command[0] != "b" || c.UpstreamURL != "http://b" {
		t.Errorf("command %q, upstream %q", c.Command, c.UpstreamURL)
	}
	c = mustConfig(t, ModeStreaming, "WATCHDOG_FPROCESS=a", "function_process=b")
	if c.Command[0] != "a" {
		t.Errorf("WATCHDOG_FPROCESS does not take precedence: %q", c.Command)
	}
	for _, e := range []struct {
		environ []string
		want    bool
	}{
		{[]string{"buffer_http=true", "http_buffer_req_body=false"}, true},
		{[]string{"buffer_http=false", "http_buffer_req_body=true"}, true},
		{[]string{"buffer_http=false", "http_buffer_req_body=false"}, false},
		{[]string{"buffer_http=true", "WATCHDOG_HTTP_BUFFER_REQ_BODY=false"}, false},
	} {
		if c := mustConfig(t, ModeStreaming, append(e.environ, "fprocess=a")...); c.BufferHTTP != e.want {
			t.Errorf("%q: %v", e.environ, c.BufferHTTP)
		}
	}
	if _, err := fromEnv(t, ModeStreaming, "fprocess=a", "log_callid=false", "log_call_id=maybe"); err == nil {
		t.Error("an invalid bool is ignored if the other name is false")
	}
}

func TestDerivedDefaults(t *testing.T) {
	for _, e := range []struct {
		environ            []string
		interval, shutdown time.Duration
	}{
		{[]string{"write_timeout=2s", podVariable}, 2 * time.Second, 2 * time.Second},
		{[]string{"write_timeout=2m", podVariable}, 5 * time.Second, 2 * time.Minute},
		{[]string{"write_timeout=2m"}, time.Second, 2 * time.Minute},
		{[]string{"write_timeout=2m", "healthcheck_interval=1m", "shutdown_timeout=3s"}, time.Minute, 3 * time.Second},
		{[]string{"healthcheck_interval=0", "shutdown_timeout=0"}, 0, 0},
	} {
		c := mustConfig(t, ModeStreaming, append(e.environ, "fprocess=a")...)
		if c.HealthcheckInterval != e.interval || c.ShutdownTimeout != e.shutdown {
			t.Errorf("%q: %s and %s", e.environ, c.HealthcheckInterval, c.ShutdownTimeout)
		}
	}
}

func TestDerivedDefaultsOfQueueAndDisk(t *testing.T) {
	for _, e := range []struct {
		environ []string
		timeout time.Duration
		ready   int
		disk    string
	}{
		{nil, 30 * time.Second, 0, "/tmp"},
		{[]string{"exec_timeout=2s", "max_queue=4", "TMPDIR=/run"}, 2 * time.Second, 2, "/run"},
		{[]string{"exec_timeout=0", "max_queue=1"}, 0, 0, "/tmp"},
		{[]string{"mode=classic", "max_queue=9"}, 0, 4, "/tmp"},
		{[]string{"queue_timeout=0", "max_queue=4", "ready_queue=0", "TMPDIR=/run", "disk_path=/"}, 0, 0, "/"},
		{[]string{"queue_timeout=90", "max_queue=4", "ready_queue=4"}, 90 * time.Second, 4, "/tmp"},
	} {
		c := mustConfig(t, ModeStreaming, append(e.environ, "fprocess=a", "max_inflight=1")...)
		if c.QueueTimeout != e.timeout || c.ReadyQueue != e.ready || c.DiskPath != e.disk {
			t.Errorf("%q: %s, %d, %s", e.environ, c.QueueTimeout, c.ReadyQueue, c.DiskPath)
		}
	}
}

func TestMisspelledSettings(t *testing.T) {
	got := misspelledSettings([]string{
		"max_inflght=5", "WATCHDOG_MAX_INFLGHT=5", "WATCHDOG_COLOUR=blue", "MAX_INFLIGHT=5", "max-inflight=5",
		"MAX_INFLGHT=5", "maxInflight=5", "LOG_FORMATS=json", "max_inflight=5", "WATCHDOG_MAX_QUEUE=5", "LOG_LEVEL=debug", "PORT=3000", "Port=1", "node=1", "unknown=1",
		"WATCHDOG_PORT=tcp://10.0.0.1:80", "WATCHDOG_SERVICE_HOST=10.0.0.1", "WATCHDOG_METRICS_PORT_81_TCP_ADDR=10.0.0.1", "=x",
	})
	want := map[string]string{
		"max_inflght": "max_inflight", "WATCHDOG_MAX_INFLGHT": "WATCHDOG_MAX_INFLIGHT", "WATCHDOG_COLOUR": "",
		"MAX_INFLIGHT": "max_inflight", "max-inflight": "max_inflight",
		"MAX_INFLGHT": "max_inflight", "maxInflight": "max_inflight",
	}
	if !maps.Equal(got, want) {
		t.Errorf("%v, want %v", got, want)
	}
}

// Variables of the image, service links of Kubernetes, and the environment of this
// process are not settings.
func TestVariablesThatAreNotSettings(t *testing.T) {
	for _, name := range []string{"WATCHDOG_PORT", "WATCHDOG_MODE", "WATCHDOG_MAX_INFLIGHT"} {
		t.Setenv(name, "invalid")
	}
	t.Setenv("PORT", "1")
	t.Setenv("port", "2")
	t.Setenv("WATCHDOG_METRICS_PORT", "")
	c := mustConfig(t, ModeStreaming, "fprocess=a",
		"PORT=3000", "MODE=production", "MAX_INFLIGHT=7", "EXEC_TIMEOUT=invalid", "Port=1", "CONTENT_TYPE=text/html",
		"WATCHDOG_PORT=tcp://10.0.0.1:80", "WATCHDOG_METRICS_PORT=udp://10.0.0.1:81",
		"WATCHDOG_PORT_80_TCP=tcp://10.0.0.1:80", "WATCHDOG_SERVICE_PORT=80",
		"max_requests=x", "unknown=1", "WATCHDOG_UNKNOWN=1", "no equals sign", "=x", "")
	if c.Port != 8080 || c.MetricsPort != 8081 || c.Mode != ModeStreaming || c.MaxInflight != 0 ||
		c.ExecTimeout != 30*time.Second || c.ContentType != "application/octet-stream" {
		t.Errorf("got %+v", c)
	}
	c = mustConfig(t, ModeStreaming, "fprocess=a", "WATCHDOG_PORT=tcp://10.0.0.1:80", "port=9000")
	if c.Port != 9000 {
		t.Errorf("port %d with a service link", c.Port)
	}
	if _, err := fromEnv(t, ModeStreaming, "fprocess=a", "port=tcp://10.0.0.1:80"); err == nil {
		t.Error("a lower-case port with a URL is ignored")
	}
}

// envconfig reads PORT or MODE for a field that has an envconfig tag.
func TestUpperCaseNamesWithoutPrefixAreIgnored(t *testing.T) {
	environ := []string{"fprocess=cat", podVariable}
	for _, setting := range settings.List(new(envSettings)) {
		for _, name := range setting.Names {
			name = strings.ToUpper(name)
			t.Setenv(name, "/x") // invalid, or not the default
			environ = append(environ, name+"=/x")
		}
	}
	got := mustConfig(t, ModeStreaming, environ...)
	want := DefaultConfig(ModeStreaming)
	want.Command, want.Environ = []string{"cat"}, environ
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestHandlerEnvironment(t *testing.T) {
	environ := []string{"port=9000", "WATCHDOG_PORT=9001", "B=1", "A=2", "A=3", "x", "fprocess=a"}
	c := mustConfig(t, ModeStreaming, environ...)
	if !slices.Equal(c.Environ, environ) {
		t.Errorf("handler's environment %q", c.Environ)
	}
}

func TestNamespace(t *testing.T) {
	file := filepath.Join(t.TempDir(), "namespace")
	if err := os.WriteFile(file, []byte("from-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		env  map[string]string
		file string
		want string
	}{
		{map[string]string{"OPENFAAS_NAMESPACE": "ns"}, file, "ns"},
		{map[string]string{"OPENFAAS_NAMESPACE": ""}, file, "from-file"},
		{nil, file + ".none", ""},
	} {
		if got := functionNamespace(c.env, c.file); got != c.want {
			t.Errorf("%v: %q", c.env, got)
		}
	}
	c := mustConfig(t, ModeStreaming, "fprocess=a", "jwt_auth=1", "OPENFAAS_NAME=fn", "OPENFAAS_NAMESPACE=ns")
	if c.FunctionName != "fn" || c.FunctionNamespace != "ns" {
		t.Errorf("%q %q", c.FunctionName, c.FunctionNamespace)
	}
}

// configErrors returns the parts of a joined error.
func configErrors(t testing.TB, err error) []*ConfigError {
	t.Helper()
	var joined interface{ Unwrap() []error }
	if !errors.As(err, &joined) {
		t.Fatalf("%v is a %T, not a joined error", err, err)
	}
	var all []*ConfigError
	for _, e := range joined.Unwrap() {
		var c *ConfigError
		if !errors.As(e, &c) {
			t.Fatalf("%v is a %T", e, e)
		}
		all = append(all, c)
	}
	return all
}

var update = flag.Bool("update", false, "update the generated documentation")

// The names of settings are unique and in lower case, and each has a description.
func TestTags(t *testing.T) {
	seen := make(map[string]bool)
	for _, s := range settings.List(new(envSettings)) {
		for _, name := range s.Names {
			if seen[name] || name != strings.ToLower(name) {
				t.Errorf("name %q occurs twice or is not in lower case", name)
			}
			seen[name] = true
		}
		if descriptions()[s.Tag.Get("envconfig")] == "" {
			t.Errorf("%s: the description is missing", s.Names[0])
		}
	}
	// Without a name or the tag ignored, envconfig would set a field from WATCHDOG_FIELD.
	for f := range reflect.TypeFor[Config]().Fields() {
		if (f.Tag.Get("envconfig") == "") != (f.Tag.Get("ignored") == "true") {
			t.Errorf("field %s has neither a name nor the tag ignored, or both", f.Name)
		}
	}
}

// TestDocs compares the documentation with the table of settings; -update rewrites
// it.
func TestDocs(t *testing.T) {
	golden(t, filepath.Join("..", "docs", "reference", "fwatchdog-settings.md"), func([]byte) []byte { return []byte(configPage()) })
}

// replaceBetween replaces the text between two lines of page.
func replaceBetween(t *testing.T, page []byte, begin, text, end string) []byte {
	t.Helper()
	before, rest, ok := bytes.Cut(page, []byte(begin))
	_, after, ok2 := bytes.Cut(rest, []byte(end))
	if !ok || !ok2 {
		t.Fatalf("%s or %s is missing", begin, end)
	}
	return slices.Concat(before, []byte(begin+"\n"+text+end), after)
}

func golden(t *testing.T, path string, want func(have []byte) []byte) {
	t.Helper()
	have, err := os.ReadFile(path)
	if err != nil && !*update {
		t.Fatal(err)
	}
	w := want(have)
	if bytes.Equal(have, w) {
		return
	}
	if !*update {
		t.Fatalf("%s is out of date: run make docs", path)
	}
	if err := os.WriteFile(path, w, 0o644); err != nil {
		t.Fatal(err)
	}
}

// nameCell returns the names of a setting for a table, defaultCell its default.
func nameCell(s settings.Setting) string { return "`" + strings.Join(s.Names, "`, `") + "`" }

func defaultCell(s settings.Setting) string {
	if derived := s.Tag.Get("derived"); derived != "" {
		return settingstest.Markdown(derived)
	}
	def := code(s.Tag.Get("default"))
	if classic, ok := s.Tag.Lookup("classic"); ok {
		def += "; classic: " + code(classic)
	}
	return def
}

func code(s string) string {
	if s == "" {
		return "unset"
	}
	return "`" + s + "`"
}

// modesNote returns the sentence that names the modes of a setting, unless it applies to all.
func modesNote(s settings.Setting) string {
	switch modes := s.Tag.Get("modes"); {
	case modes == "":
		return ""
	case modes == "streaming, serializing, http, classic":
		return " It does not apply in mode static."
	case strings.Contains(modes, ","):
		last := strings.LastIndex(modes, ",")
		return " It applies only in the modes " + modes[:last] + " and" + modes[last+1:] + "."
	default:
		return " It applies only in mode " + modes + "."
	}
}

// documentedBounds has the ranges that Config.Validate enforces, and the nearest values outside them.
var documentedBounds = map[string]struct{ tooLow, low, high, tooHigh string }{
	"port":                 {"-1", "0", "65535", "65536"},
	"metrics_port":         {"-1", "0", "65535", "65536"},
	"write_timeout":        {"0", "1ns", "", ""},
	"handler_max_requests": {"-1", "0", "", ""},
	"max_queue":            {"-1", "0", "", ""},
	"ready_queue":          {"-1", "0", "max_queue", "9"},
	"max_header":           {"-1", "0", "16Mi", "16777217"},
}

func TestDocumentedBoundsAreEnforced(t *testing.T) {
	const maxQueue = "8"
	for name, b := range documentedBounds {
		for value, valid := range map[string]bool{b.tooLow: false, b.low: true, b.high: true, b.tooHigh: false} {
			if value == "" {
				continue
			}
			variable := envPrefix + "_" + strings.ToUpper(name) + "=" + strings.ReplaceAll(value, "max_queue", maxQueue)
			_, err := fromEnv(t, ModeStreaming, "mode=http", "fprocess=server", "max_inflight=1", "max_queue="+maxQueue, variable)
			if (err == nil) != valid {
				t.Errorf("%s: got the error %v, want valid=%v", variable, err, valid)
			}
		}
	}
}

func configPage() string {
	var table strings.Builder
	for _, s := range settings.List(new(envSettings)) {
		b := documentedBounds[s.Names[0]]
		kind := settingstest.Kind(s) + settingstest.Bounds(b.low, b.high)
		fmt.Fprintf(&table, "| %s | %s | %s | %s%s |\n", nameCell(s), kind, defaultCell(s), settingstest.Markdown(descriptions()[s.Tag.Get("envconfig")]), modesNote(s))
	}
	list := func(names []string) string { return "`" + strings.Join(names, "`, `") + "`" }
	return fmt.Sprintf(strings.ReplaceAll(configText, "´", "`"),
		table.String(), list(commonOpenFaaSSettings), list(classicSettings), list(ofWatchdogSettings), namespaceFile)
}

// configText has ´ for the backquote, which a raw string cannot contain.
const configText = `# Settings of fwatchdog

<!-- Generated from watchdog/config.go: go test ./watchdog -run TestDocs -update -->

Settings are environment variables. Use the lower-case name from the table, or ´WATCHDOG_<NAME>´ in upper case,
which takes precedence. An empty variable counts as unset. If a setting has two names, the first takes precedence,
except that a bool is true if either is. The handler gets all variables unchanged, except for
[´PORT´](fwatchdog.md#the-port-of-the-handler).

If you leave ´read_timeout´, ´write_timeout´ and ´exec_timeout´ unset, they only end a request that has transferred no data
for that long. If you set one, even to its default, it [limits the total time](fwatchdog.md#timeouts).
The guides explain [the limits](../guides/limits.md) and [the thresholds](../guides/resources.md).

| name | type and range | default | meaning |
|---|---|---|---|
%s
## Types

- **bool**: ´true´, ´yes´, ´on´, ´t´, ´y´, ´1´ or ´false´, ´no´, ´off´, ´f´, ´n´, ´0´, in any case.
- **number**: a whole number of at most 2147483647.
- **duration**: whole seconds, numbers with a unit (´500ms´, ´1m30s´, ´5min´, ´2 hours´, ´1d´), or ´off´ for 0; at most 146 years.
- **bytes**: a quantity as in Kubernetes, such as ´1048576´, ´1.5Gi´ or ´129e6´. ´Ki´, ´Mi´, ´Gi´ and ´Ti´ are powers
  of 1024; ´k´ (or ´K´), ´M´, ´G´ and ´T´ are powers of 1000.
- **threshold**: a percentage of the limit (´90%%´, ´87.5%%´), an amount (´200Mi´, ´900´), or ´off´. An amount applies
  only to the container's own cgroup.
- **command**: words as in a POSIX shell. Quotes and backslashes work. For variables, globs and operators, use ´sh -c '…'´.

## Invalid values

If a value is invalid or contradicts another one, fwatchdog says what is allowed and exits with 1. This applies
to every ´WATCHDOG_<NAME>´, and to the lower-case names that OpenFaaS has too:

- in all modes: ´mode´, %s
- in mode classic: %s
- in the other modes: %s

Any other lower-case name may be meant for the handler, as in ´log_level=warn´, so an invalid value only causes a
warning. So does a misspelled name. Use the upper-case name where a wrong value must stop the start, as in
´WATCHDOG_LISTEN_ADDRESS´.

## fwatchdog-classic

´fwatchdog-classic´ starts in mode classic. Only ´WATCHDOG_MODE´ changes that, because images for classic-watchdog
may use ´mode´ for their handler. The defaults marked "classic:" apply in that mode, however it was selected.

## fwatchdog observe

The sidecar has only these settings. ´observe_ignore_peers´, ´observe_ignore_ports´ and ´observe_busy_while_connected´ are
meant for use without weir. With weir, they add to the rules that it sends.

| variable | default | meaning |
|---|---|---|
| ´observe_port´ | ´9781´ | Port of ´/metrics´, ´/_/ready´ and ´/_/health´. |
| ´observe_ignore_peers´ | unset | Up to 64 comma-separated IP addresses or ranges whose traffic does not keep the pod awake. |
| ´observe_ignore_ports´ | unset | Up to 64 comma-separated ports of the pod whose traffic does not keep it awake. |
| ´observe_busy_while_connected´ | ´false´ | Idle connections keep the pod awake, but do not count as load. ´watchdog_observer_idle_connections´ counts them. |
| ´observe_drain´ | ´true´ | Report for 5 s that the pod stops, before the sidecar exits. ´weir inject´ turns this off where it would keep a writer running. |

## Other variables

´jwt_auth´ needs ´OPENFAAS_NAME´ and ´OPENFAAS_NAMESPACE´, which name the function that a token must permit. The
namespace defaults to the content of ´%s´.

´WATCHDOG_PORT´ and ´WATCHDOG_METRICS_PORT´ are ignored if they begin with ´tcp://´, ´udp://´ or ´sctp://´, because
Kubernetes sets such values for a Service named watchdog or watchdog-metrics.
`

// FuzzFromEnv checks that any environment results in a valid Config or in errors of
// one line each.
func FuzzFromEnv(f *testing.F) {
	for _, seed := range []string{
		"fprocess=cat",
		"fprocess=cat\nmode=http\nupstream_url=http://127.0.0.1:5000/a",
		"function_process=sh -c 'a b'\nport=1\nWATCHDOG_PORT=tcp://1.2.3.4:5",
		"mode=static\nstatic_path=/x\nmax_body=1Gi\nhealthcheck_interval=0",
		"fprocess=\"\nwrite_timeout=0\nport=8081\nlog_format=xml\njwt_auth=1",
		"mode=http\nupstream_url=unix:///x\nbuffer_http=0\nhttp_buffer_req_body=1",
		"fprocess=a\nmax_inflight=auto:64\nmax_queue=8\nready_queue=3\nqueue_timeout=0\nlog_level=debug",
		"fprocess=a\nmax_inflight=1\nmax_queue=-1\nmax_memory=120%\nmin_disk=1%\nmax_fds=off\nmax_pids=1e3\nstuck_timeout=off",
		"exec_timeout=9223372036854775807\nread_timeout=-1ns\nmax_inflight=-2147483648",
	} {
		f.Add(seed, uint8(0))
		f.Add(seed, uint8(1))
		f.Add(seed, uint8(2))
	}
	f.Fuzz(func(t *testing.T, lines string, mode uint8) {
		modes := []Mode{ModeStreaming, ModeClassic, ModeInproc}
		environ := strings.Split(lines, "\n")
		cfg, err := fromEnv(t, modes[int(mode)%len(modes)], environ...)
		if err != nil {
			for _, e := range configErrors(t, err) {
				// At most 100 bytes of the value are printed, each as up to 4 characters.
				line := e.Error()
				if e.Name == "" || e.Expected == "" || strings.ContainsAny(line, "\n\x00\x1b") || len(line) > 800 {
					t.Errorf("error %q", line)
				}
			}
			return
		}
		if cfg.Mode == ModeInproc {
			cfg.Handler = http.NotFoundHandler()
		}
		if err := cfg.Validate(); err != nil {
			t.Errorf("FromEnv accepts %q, Validate does not: %v", environ, err)
		}
		if cfg.Mode == ModeHTTP && cfg.UpstreamURL != "" {
			if _, err := proxy.New(cfg.UpstreamURL); err != nil {
				t.Errorf("FromEnv accepts the upstream %q, proxy.New does not: %v", cfg.UpstreamURL, err)
			}
		}
		if !slices.Equal(cfg.Environ, environ) {
			t.Errorf("handler's environment is %q, not %q", cfg.Environ, environ)
		}
	})
}

func TestBothLoadersAgree(t *testing.T) { settingstest.CompareLoaders[envSettings](t, envPrefix) }
