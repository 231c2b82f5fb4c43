package server

import (
	"flag"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/base/settings/settingstest"
	"github.com/weir-run/weir/internal/scale/memory"
	"github.com/weir-run/weir/internal/scale/queue/callback"
)

var update = flag.Bool("update", false, "write the generated documents")

// variables returns the settings in env: "NAME=value …", without the prefix.
func variables(env string) map[string]string {
	all := map[string]string{}
	for entry := range strings.FieldsSeq(env) {
		name, value, _ := strings.Cut(entry, "=")
		all[EnvPrefix+"_"+name] = value
	}
	return all
}

func TestDefaults(t *testing.T) {
	vars := variables("PORT=tcp://1.2.3.4") // set by Kubernetes
	vars["WEIR_HOLD_TIMEOUT"] = ""          // the same as unset
	vars["LISTEN"] = "127.0.0.1:1"          // without the prefix
	t.Setenv("LISTEN", vars["LISTEN"])      // where envconfig would find it
	s, err := ReadConfig(vars)
	if err != nil {
		t.Fatal(err)
	}
	if s.Listen != ":8080" || s.HoldTimeout.String() != "2m0s" || s.HoldBytes != 256<<20 || s.Provider != "kubernetes" {
		t.Errorf("%+v", s)
	}
}

func TestLocalWeirListensOnLoopbackUnlessToldOtherwise(t *testing.T) {
	for env, want := range map[string]string{
		"":                     "127.0.0.1:8080 127.0.0.1:8082",
		"LISTEN=:8080":         ":8080 127.0.0.1:8082",
		"METRICS_LISTEN=:8082": "127.0.0.1:8080 :8082",
	} {
		s, err := ReadConfig(variables("PROVIDER=local STACK=stack.yaml " + env))
		if got := s.Listen + " " + s.MetricsListen; err != nil || got != want {
			t.Errorf("%q: got %s, %v, want %s", env, got, err, want)
		}
	}
}

// TestInvalidValues: one error names all invalid values.
func TestInvalidValues(t *testing.T) {
	vars := variables("PROVIDER=nomad LISTEN=8080 METRICS_LISTEN=1.2.3.4:99999 HOLD_REQUESTS=-1 HOLD_BYTES=9x HOLD_TIMEOUT=soon MAX_BODY=1MB " +
		"DRAIN_INTERVAL=-1s LOG_LEVEL=loud LOG_FORMAT=xml BASIC_AUTH_PASSWORD_FILE=/nowhere")
	_, err := ReadConfig(vars)
	if err == nil {
		t.Fatal("no error")
	}
	for _, want := range []string{
		`WEIR_PROVIDER="nomad": expected one of kubernetes, local`,
		`WEIR_LISTEN="8080": expected host:port or :port, such as :8080`,
		`WEIR_METRICS_LISTEN="1.2.3.4:99999": expected host:port`,
		`WEIR_HOLD_REQUESTS="-1": expected at least 1`,
		`WEIR_HOLD_BYTES="9x": expected a number of bytes such as 1048576, 512Mi or 1G`,
		`WEIR_HOLD_TIMEOUT="soon": expected seconds such as 30, or a duration`,
		`WEIR_MAX_BODY="1MB": expected a number of bytes`,
		`WEIR_DRAIN_INTERVAL="-1s": expected seconds such as 30, or a duration`,
		`WEIR_LOG_LEVEL="loud": expected one of debug, info, warn, error`,
		`WEIR_LOG_FORMAT="xml": expected one of text, json`,
		`WEIR_BASIC_AUTH_PASSWORD_FILE="/nowhere": open `,
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("no %s\nin:\n%v", want, err)
		}
	}
}

// TestValidate: each environment has at most one error.
func TestValidate(t *testing.T) {
	for _, c := range []struct{ env, want string }{
		{"", ""},
		{"PROVIDER=local", "WEIR_STACK is not set: expected the path of a stack.yaml"},
		{"STACK=s", `WEIR_STACK="s": a stack file is used only with WEIR_PROVIDER=local`},
		{"LISTEN=:80 METRICS_LISTEN=:80", `WEIR_METRICS_LISTEN=":80": expected another address than WEIR_LISTEN`},

		{"NAMESPACE=fn", ""},
		{"NAMESPACE=fn,other", ""},
		{"NAMESPACE=*", ""},
		{"NAMESPACE=fn PROVIDER=local STACK=s", ""},
		{"NAMESPACE=fn,Bad_NS", `WEIR_NAMESPACE="fn,Bad_NS": expected namespaces separated by commas`},
		{"NAMESPACE=,", `WEIR_NAMESPACE=",": expected namespaces separated by commas`},
		{"NAMESPACE=a.b", `WEIR_NAMESPACE="a.b": expected`},
		{"NAMESPACE=* PROVIDER=local STACK=s", `WEIR_NAMESPACE="*": expected one namespace`},
		{"NAMESPACE=a,b PROVIDER=local STACK=s", `WEIR_NAMESPACE="a,b": expected one namespace`},
		{"RELEASE=weir-2", ""},
		{"IGNORE_PEERS=10.0.0.1,prometheus", `IP addresses or ranges such as`},
		{"PROMETHEUS_NAMESPACES=*", `WEIR_PROMETHEUS_NAMESPACES="*": expected namespaces`},
		{"RELEASE=Weir", `WEIR_RELEASE="Weir": expected lower case letters`},
		{"RELEASE=weir.two", `WEIR_RELEASE="weir.two": expected lower case letters`},
		{"BASIC_AUTH_USER=a:b", `WEIR_BASIC_AUTH_USER="a:b": expected a name without ':'`},

		{"HOLD_REQUESTS=0", `WEIR_HOLD_REQUESTS="0": expected at least 1`},
		{"HOLD_BYTES=0", `WEIR_HOLD_BYTES="0": expected at least 1`},
		{"HOLD_TIMEOUT=0", `WEIR_HOLD_TIMEOUT="0": expected at least 1ms`},
		{"HOLD_TIMEOUT=soon", `WEIR_HOLD_TIMEOUT="soon": expected seconds such as 30, or a duration`},
		{"ASYNC_MAX_BODY=1Gi", `WEIR_ASYNC_MAX_BODY="1Gi": expected 1 to 32Mi`},
		{"ASYNC_MAX_BODY=8000000000Gi", `WEIR_ASYNC_MAX_BODY="8000000000Gi": expected`},
		{"ASYNC_MAX_STORE=1", `WEIR_ASYNC_MAX_STORE="1": expected at least 64Mi`},
		{"ASYNC_MAX_AGE=0", `WEIR_ASYNC_MAX_AGE="0": expected at least 1s`},
		{"CALLBACK_ATTEMPTS=0", `WEIR_CALLBACK_ATTEMPTS="0": expected at least 1`},

		{"CALLBACK_ALLOW=localhost,10.1.2.0/24,::1,[::1],fd00::/8,svc.ns.svc.cluster.local.", ""},
		{"CALLBACK_ALLOW=10.0.0.0/99", `WEIR_CALLBACK_ALLOW="10.0.0.0/99": `},
		{"CALLBACK_ALLOW=http://a", `WEIR_CALLBACK_ALLOW="http://a": `},
		{"CALLBACK_ALLOW=127.1", `WEIR_CALLBACK_ALLOW="127.1": `},
		{"HOSTS=weir,weir:8080,[::1]:80,10.0.0.1", ""},
		{"HOSTS=weir,http://weir", `WEIR_HOSTS="weir,http://weir": `},
		{"HOSTS=weir:http", `WEIR_HOSTS="weir:http": `},

		{"DATA_DIR=/d NATS_SYNC=always NATS_LISTEN=127.0.0.1:4222", ""},
		{"NATS_URL=nats://a:4222,tls://b:4222 NATS_USER=u NATS_PASSWORD=p NATS_REPLICAS=3", ""},
		{"DATA_DIR=/d NATS_URL=nats://a:4222", "WEIR_DATA_DIR and WEIR_NATS_URL are both set"},
		{"DATA_DIR=/d NATS_USER=u", "WEIR_NATS_USER is set, but WEIR_NATS_URL is not"},
		{"DATA_DIR=/d NATS_REPLICAS=3", "WEIR_NATS_REPLICAS is set, but WEIR_NATS_URL is not"},
		{"NATS_URL=nats://a:4222 NATS_REPLICAS=2", `WEIR_NATS_REPLICAS="2": expected one of 0, 1, 3, 5`},
		{"NATS_URL=nats://a:4222 NATS_SYNC=always", "configure the servers instead"},
		{"DATA_DIR=/d NATS_SYNC=often", `WEIR_NATS_SYNC="often": expected one of interval, always`},
		{"DATA_DIR=/d NATS_LISTEN=:4222", `WEIR_NATS_LISTEN=":4222": expected a loopback address`},
		{"NATS_LISTEN=127.0.0.1:4222", "requires WEIR_DATA_DIR"},
		{"NATS_URL=nats:4222", "WEIR_NATS_URL: expected nats://host:port"},
		{"NATS_URL=nats://a:4222,b", "WEIR_NATS_URL: expected nats://host:port"},
		{"NATS_URL=tls://a:4222 NATS_CERT=/dev/null", "WEIR_NATS_CERT and WEIR_NATS_KEY: expected both or none"},
		{"DATA_DIR=/d NATS_PREFIX=a.b", `WEIR_NATS_PREFIX="a.b": expected a word`},
		{"NATS_URL=nats://a:4222 NATS_PASSWORD=p NATS_PASSWORD_FILE=/none", "WEIR_NATS_PASSWORD and WEIR_NATS_PASSWORD_FILE are both set"},
		{"NATS_URL=nats://a:4222 NATS_PASSWORD_FILE=/none", `WEIR_NATS_PASSWORD_FILE="/none": open`},
		{"NATS_URL=nats://a:4222 NATS_CREDENTIALS=/none", `WEIR_NATS_CREDENTIALS="/none": open`},
		{"NATS_URL=tls://a:4222 NATS_CA=/none", `WEIR_NATS_CA="/none": open`},
	} {
		t.Run(c.env, func(t *testing.T) {
			vars := variables(c.env)
			_, err := ReadConfig(vars)
			switch {
			case c.want == "" && err != nil:
				t.Error(err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got %v, want %s", err, c.want)
			}
			if err != nil && strings.Count(err.Error(), "\n") > 0 {
				t.Errorf("more than one error: %v", err)
			}
		})
	}
}

// TestSpellings: each value is accepted, and means the same as the usual spelling.
func TestSpellings(t *testing.T) {
	read := func(env string) Config {
		t.Helper()
		vars := variables("NATS_URL=nats://a:4222 " + env)
		s, err := ReadConfig(vars)
		if err != nil {
			t.Error(err)
		}
		return *s
	}
	for spelling, usual := range map[string]string{
		"LOG_LEVEL=DEBUG":   "LOG_LEVEL=debug",
		"LOG_LEVEL=Warn":    "LOG_LEVEL=warn",
		"LOG_LEVEL=info+8":  "LOG_LEVEL=error",
		"NATS_REPLICAS=03":  "NATS_REPLICAS=3",
		"NATS_REPLICAS=+5":  "NATS_REPLICAS=5",
		"HOLD_REQUESTS=010": "HOLD_REQUESTS=10",
		"HOLD_BYTES=+010Ki": "HOLD_BYTES=10240",
		// Users write very large values for "no limit".
		"ASYNC_MAX_CALLS=9999999999":   "ASYNC_MAX_CALLS=2147483647",
		"MAX_BODY=9223372036854775807": "MAX_BODY=4611686018427387903",
		"ASYNC_MAX_AGE=2562047h":       "ASYNC_MAX_AGE=4611686018427387903ns",
	} {
		if got, want := read(spelling), read(usual); got != want || got == read("") {
			t.Errorf("%s does not mean %s", spelling, usual)
		}
	}
}

func TestPasswordFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "password")
	vars := variables("BASIC_AUTH_PASSWORD_FILE=" + file)
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("s3cret \n")
	if s, err := ReadConfig(vars); err != nil || s.BasicAuthPassword != "s3cret " {
		t.Errorf("%v %v", s.BasicAuthPassword, err)
	}
	for text, want := range map[string]string{"\n": "empty", strings.Repeat("x", 5000): "longer"} {
		write(text)
		if _, err := ReadConfig(vars); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "xxx") {
			t.Errorf("%.10q: %v", text, err)
		}
	}
	write("one")
	vars["WEIR_BASIC_AUTH_PASSWORD"] = "hunter2"
	if _, err := ReadConfig(vars); err == nil || strings.Contains(err.Error(), "hunter2") {
		t.Errorf("both: %v", err)
	}
}

func TestUnknownSettings(t *testing.T) {
	got := settings.UnknownVariables(new(Config), EnvPrefix, settings.ParseEnviron([]string{
		"WEIR_LISTEN=:1", "WEIR_LISTNE=:1", "PATH=/", "WEIR_PORT=tcp://1.2.3.4:80", "WEIR_SERVICE_HOST=1", "WEIR_SERVICE_PORT_HTTP=80",
		"WEIR_PORT_80_TCP=x", "WEIR_PORT_80_TCP_ADDR=x", "WEIR_METRICS_PORT_8082_TCP_PROTO=tcp", "WEIR_COLOUR=blue",
	}))
	if !maps.Equal(got, map[string]string{"WEIR_LISTNE": "WEIR_LISTEN", "WEIR_COLOUR": ""}) {
		t.Error(got)
	}
}

// TestDocs compares docs/reference/weir-settings.md with the tags of the settings. -update writes it.
func TestDocs(t *testing.T) {
	var b strings.Builder
	b.WriteString(`# Settings of weir

<!-- Generated from internal/command/server/settings.go: go test ./internal/command/server -run TestDocs -update -->

Settings are environment variables, and an empty one counts as unset. If a value is invalid, weir says what it
expected and exits with code 1. It warns of unknown variables that begin with ` + "`WEIR_`" + `.

Durations, sizes and booleans are written [as for fwatchdog](fwatchdog-settings.md#types). A range includes both of its ends.
The commands that talk to a running weir have [their own variables](commands.md#environment-variables).
`)
	// The headings, by the first setting below each.
	headings := map[string]string{
		"PROVIDER": "General", "HOLD_REQUESTS": "Requests", "DATA_DIR": "Store", "ASYNC_MAX_BODY": "Asynchronous calls",
		"CORS_ORIGINS": "Names and shutdown", "KUBECONFIG": "Kubernetes", "LOG_FORMAT": "Log",
	}
	for _, setting := range settings.List(new(Config)) {
		if heading := headings[setting.Tag.Get("envconfig")]; heading != "" {
			fmt.Fprintf(&b, "\n## %s\n\n| variable | type and range | default | meaning |\n|---|---|---|---|\n", heading)
		}
		kind, def := settingstest.Kind(setting), "unset"
		if setting.Tag.Get("oneof") != "" {
			kind = "choice"
		}
		kind += settingstest.Bounds(setting.Tag.Get("min"), setting.Tag.Get("max"))
		if d := setting.Tag.Get("default"); d != "" {
			def = "`" + d + "`"
		}
		fmt.Fprintf(&b, "| `%s_%s` | %s | %s | %s |\n", EnvPrefix, setting.Tag.Get("envconfig"), kind, def, settingstest.Markdown(setting.Tag.Get("desc")))
	}
	const page = "../../../docs/reference/weir-settings.md"
	if *update {
		if err := os.WriteFile(page, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if have, err := os.ReadFile(page); err != nil || string(have) != b.String() {
		t.Errorf("%s does not match the settings (%v): run make docs", page, err)
	}
}

// TestOwnHosts: weir recognizes every address on which it listens.
func TestOwnHosts(t *testing.T) {
	var all []string
	local, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	for _, a := range local {
		all = append(all, a.(*net.IPNet).IP.String())
	}
	for listen, want := range map[string][]string{
		":8080": append(all, "localhost"), "0.0.0.0:8080": all, "[::]:8080": all, "127.0.0.2:8080": {"127.0.0.2", "localhost"},
	} {
		vars := variables("PROVIDER=local STACK=stack.yaml HOSTS=gateway.example LISTEN=" + listen)
		s, err := ReadConfig(vars)
		if err != nil {
			t.Fatal(err)
		}
		own := (&Server{config: s}).ownHosts()
		for _, host := range want {
			if !slices.Contains(own, net.JoinHostPort(host, "8080")) {
				t.Errorf("%s: no %s in %v", listen, host, own)
			}
		}
		if !slices.Contains(own, "gateway.example") || slices.Contains(own, "203.0.113.1:8080") {
			t.Errorf("%s: %v", listen, own)
		}
		if err := callback.CheckOwnHosts(own); err != nil {
			t.Error(err)
		}
	}
}

func TestResultLastsAsLongAsACallMayWait(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"": 24 * time.Hour, "ASYNC_MAX_AGE=72h": 72 * time.Hour, "ASYNC_MAX_AGE=1m": time.Hour, "ASYNC_RESULT_TIME=1m": time.Minute,
	} {
		if s, err := ReadConfig(variables("PROVIDER=local STACK=stack.yaml " + text)); err != nil || s.AsyncResultTime != want {
			t.Errorf("%q: %v, %v, want %v", text, s.AsyncResultTime, err, want)
		}
	}
}

func TestDefaultResultFitsIntoTheMemory(t *testing.T) {
	s := Config{AsyncMaxBody: 32 << 20}
	if result, callback := s.bodyLimits(128 << 20); result != 4<<20 || callback != 4<<20 {
		t.Errorf("a result has %d bytes, and a callback %d", result, callback)
	}
}

// TestResultSize: 0 means that no body is stored, not the queue's default.
func TestResultSize(t *testing.T) {
	for text, want := range map[string]int64{"": 1 << 20, "0": -1, "7": 7, " ASYNC_MAX_BODY=1Ki": 1 << 20, " ASYNC_MAX_BODY=32Mi": 8 << 20} {
		vars := variables("PROVIDER=local STACK=stack.yaml ASYNC_RESULT_SIZE=" + text)
		s, err := ReadConfig(vars)
		if err != nil {
			t.Fatal(err)
		}
		if got := (&Server{config: s, memory: memory.New(memory.Config{})}).queueConfig(nil).ResultSize; got != want {
			t.Errorf("%q: %d, want %d", text, got, want)
		}
	}
}

func TestLockDataDir(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "a", "b")
	unlock, err := lockDataDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := lockDataDir(dir); err == nil || !strings.Contains(err.Error(), "another instance of weir uses this directory") {
		t.Errorf("the second lock: %v", err)
	}
	unlock()
	unlock, err = lockDataDir(dir)
	if err != nil {
		t.Fatalf("after unlock: %v", err)
	}
	unlock()

	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := lockDataDir(filepath.Join(file, "below")); err == nil || !strings.Contains(err.Error(), "WEIR_DATA_DIR=") {
		t.Errorf("a directory below a file: %v", err)
	}
	if unlock, err = lockDataDir(""); err != nil {
		t.Fatal(err)
	}
	unlock()
}

func TestBothLoadersAgree(t *testing.T) { settingstest.CompareLoaders[Config](t, EnvPrefix) }

func TestIdleConnectionsLastAsLongAsInFwatchdog(t *testing.T) {
	var c Config
	settings.Load(&c, EnvPrefix, false, nil)
	if c.IdleTimeout != contract.IdleConnectionTimeout {
		t.Errorf("weir: %s, fwatchdog: %s", c.IdleTimeout, contract.IdleConnectionTimeout)
	}
}
