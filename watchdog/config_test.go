package watchdog

import (
	"net/http"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/internal/base/settings"
	"github.com/weir-run/weir/internal/host/resource"
)

// Each invalid value causes exactly one error, with the variable as the user wrote
// it, its value, and a description of valid values.
func TestInvalidSettings(t *testing.T) {
	const (
		duration = "a duration such as 1m30s, not negative"
		number   = "a whole number"
		boolean  = "true or false"
		port     = "a port from 1 to 65535"
		url      = "http://host:port, with or without a base path, or unix:///path.sock"
		size     = "a number of bytes such as"
	)
	for _, c := range []struct{ variable, value, want string }{
		{"mode", "htp", "streaming, serializing, http, static or classic"},
		{"mode", "HTTP", "streaming, serializing, http, static or classic"},
		{"WATCHDOG_MODE", "afterburn", "streaming, serializing, http, static or classic"},
		{"mode", "inproc", "inproc is for Go programs"},
		{"fprocess", `sh -c 'oops`, "a quote is not closed"},
		{"fprocess", `oops\`, "backslash"},
		{"function_process", "  ", "a command that names a program"},
		{"fprocess", `"" x`, "a command that names a program"},
		{"port", "http", number},
		{"port", "80 ", number},
		{"port", "-1", port},
		{"port", "65536", port},
		{"WATCHDOG_METRICS_PORT", "99999999999999999999", number},
		{"metrics_port", "8080", "a port other than the function's"},
		{"listen_address", "localhost", "an IP address"},
		{"read_timeout", "-1", duration},
		{"read_timeout", "-1s", duration},
		{"write_timeout", "0", "a duration greater than 0"},
		{"write_timeout", "0s", "a duration greater than 0"},
		{"exec_timeout", "ten", duration},
		{"exec_timeout", "10\u00a0s", duration},
		{"exec_timeout", "1,5s", duration},
		{"WATCHDOG_MAX_MEMORY", "512MB", "write 512Mi"},
		{"exec_timeout", "9223372036854775807", duration},
		{"exec_timeout", "9223372036", duration},
		{"exec_timeout", "2562047h", duration},
		{"exec_timeout", "99999999999999999999", duration},
		{"healthcheck_interval", "1e3", duration},
		{"WATCHDOG_SHUTDOWN_TIMEOUT", "forever", duration},
		{"kill_grace", "-5ns", duration},
		{"max_inflight", "many", number},
		{"max_inflight", "1.5", number},
		{"max_inflight", "2147483648", number},
		{"max_inflight", "auto:0", "auto:64 with a number over 0"},
		{"max_inflight", "auto:x", "auto:64 with a number over 0"},
		{"max_inflight", "auto:-1", "auto:64 with a number over 0"},
		{"max_inflight", "auto:", "auto:64 with a number over 0"},
		{"max_inflight", "auto:2147483648", "auto:64 with a number over 0"},
		{"max_inflight", "Auto", "auto:64 with a number over 0"},
		{"max_inflight", "automatic", number},
		{"max_queue", "4", "max_inflight to be set too"},
		{"WATCHDOG_MAX_QUEUE", "-4", "not negative"},
		{"max_queue", "some", number},
		{"ready_queue", "1", "a number from 0 to max_queue"},
		{"ready_queue", "-1", "a number from 0 to max_queue"},
		{"ready_queue", "half", number},
		{"queue_timeout", "-1s", duration},
		{"max_memory", "120%", "a percentage such as 90%, a size such as 200Mi, or off"},
		{"max_memory", "0", "a percentage such as 90%"},
		{"max_fds", "-1", "a percentage such as 90%"},
		{"WATCHDOG_MAX_PIDS", "0%", "a percentage such as 90%"},
		{"min_disk", "-1", "a percentage such as 90%, a size such as 200Mi, or off"},
		{"min_disk", "101%", "a percentage such as 90%, a size such as 200Mi, or off"},
		{"stuck_timeout", "never", duration},
		{"stuck_timeout", "-1", duration},
		{"log_level", "trace", "info or debug"},
		{"max_body", "-1", size},
		{"max_body", "1GiB", "write 1Gi"},
		{"max_body", "Mi", size},
		{"max_body", "9223372036854775807Ki", size},
		{"max_body", "4611686018427387904", size},
		{"upstream_reuse", "often", validReuseValues},
		{"buffer_http", "ture", boolean},
		{"WATCHDOG_LOG_CALL_ID", `"true"`, boolean},
		{"cgi_headers", "nope", boolean},
		{"content_type", "a\r\nb", "without control characters"},
		{"ready_path", "healthz", "a path that begins with /"},
		{"ready_path", "ftp://x/y", "a path that begins with /"},
		{"ready_path", "https:///y", "a path that begins with /"},
		{"ready_path", "https://user@x/y", "a path that begins with /"},
		{"ready_path", "shop.example:80/y", "a path that begins with /"},
		{"ready_path", "/a b\x01", "a path that begins with /"},
		{"ready_path", "/%zz", "a path that begins with /"},
		{"log_buffer_size", "0", "-1 for no limit"},
		{"log_buffer_size", "64k", number},
		{"log_format", "logfmt", "text or json"},
		{"jwt_auth", "2", boolean},
		{"upstream_url", "127.0.0.1:5000", url},
		{"upstream_url", "localhost:5000", url},
		{"upstream_url", "//x", url},
		{"upstream_url", "http://", url},
		{"upstream_url", "http://x:", url},
		{"upstream_url", "http://x:0", url},
		{"upstream_url", "http://x:65536", url},
		{"upstream_url", "http://u:p@x", url},
		{"upstream_url", "http://x?q", url},
		{"upstream_url", "http://x#f", url},
		{"upstream_url", "http:x", url},
		{"upstream_url", "ftp://x", url},
		{"upstream_url", "unix:x.sock", url},
		{"upstream_url", "unix://x.sock", url},
		{"upstream_url", "unix:///", url},
		{"upstream_url", "unix:///" + strings.Repeat("x", 107), "at most 107 bytes"},
		{"http_upstream_url", "https://x", "TLS is not supported"},
		{"http_upstream_url", "http://127.0.0.1:8080", "send requests to itself"},
		{"WATCHDOG_HTTP_UPSTREAM_URL", "http://localhost:8080/x", "send requests to itself"},
		{"WATCHDOG_UPSTREAM_URL", "http://[::1]:8080", "send requests to itself"},
	} {
		t.Run(c.variable+"="+c.value, func(t *testing.T) {
			environ := []string{c.variable + "=" + c.value}
			if !strings.HasSuffix(c.variable, "process") {
				environ = append(environ, "fprocess=cat")
			}
			if strings.HasSuffix(strings.ToLower(c.variable), "upstream_url") {
				environ = append(environ, "mode=http")
			}
			cfg, err := fromEnv(t, ModeStreaming, environ...)
			if len(cfg.ignored) == 1 { // TestVariablesOfTheHandler says which ones
				c.variable = "WATCHDOG_" + strings.ToUpper(c.variable)
				_, err = fromEnv(t, ModeStreaming, c.variable+"="+c.value, "fprocess=cat")
			}
			if err == nil {
				t.Fatal("no error")
			}
			all := configErrors(t, err)
			if len(all) != 1 {
				t.Fatalf("%d errors:\n%v", len(all), err)
			}
			if f := all[0]; f.Name != c.variable || f.Value != c.value || !strings.Contains(f.Expected, c.want) {
				t.Errorf("got %q %q, expected %q", f.Name, f.Value, f.Expected)
			}
		})
	}
}

// Images of OpenFaaS may use every name that their watchdog does not read.
func TestVariablesOfTheHandler(t *testing.T) {
	const both = " fprocess port read_timeout write_timeout exec_timeout healthcheck_interval content_type suppress_lock max_inflight cgi_headers jwt_auth jwt_auth_debug jwt_auth_local "
	for mode, theirs := range map[Mode]string{
		ModeStreaming: both + "function_process mode http_upstream_url upstream_url static_path http_buffer_req_body buffer_http prefix_logs log_buffer_size ready_path log_callid log_call_id ",
		ModeClassic:   both + "combine_output write_debug debug_headers marshal_request ",
	} {
		want := mustConfig(t, mode, "fprocess=cat")
		for _, s := range settings.List(new(envSettings)) {
			for _, name := range s.Names {
				const value = "'\x01"
				if _, err := fromEnv(t, mode, "fprocess=cat", "WATCHDOG_"+strings.ToUpper(name)+"="+value); err == nil || name == "mode" {
					continue // any text is valid
				}
				want.Environ = []string{"fprocess=cat", name + "=" + value}
				got, err := fromEnv(t, mode, want.Environ...)
				warnings := got.Warnings()
				got.ignored = nil
				if strings.Contains(theirs, " "+name+" ") {
					if err == nil {
						t.Errorf("%s: an invalid %s is no error", mode, name)
					}
				} else if err != nil || len(warnings) != 1 || !strings.Contains(warnings[0], name+"=") || !reflect.DeepEqual(got, want) {
					t.Errorf("%s, %s: error %v, warnings %q, %+v", mode, name, err, warnings, got)
				}
			}
		}
	}
	c := mustConfig(t, ModeStreaming, "fprocess=cat", "max_queue=4", "ready_queue=2", "metrics_port=8080")
	if len(c.Warnings()) != 3 || c.MaxQueue != 0 || c.ReadyQueue != 0 || c.MetricsPort != 8081 {
		t.Errorf("invalid combinations: %q, %+v", c.Warnings(), c)
	}
}

func TestFromCommand(t *testing.T) {
	command := []string{"server", "a b"}
	for _, c := range []struct {
		program  Mode
		variable string
		want     Mode
	}{
		{ModeStreaming, "fprocess='", ModeHTTP},
		{ModeStreaming, "WATCHDOG_FUNCTION_PROCESS=cat", ModeHTTP},
		{ModeStreaming, "mode=streaming", ModeStreaming},
		{ModeClassic, "mode=http", ModeClassic},
	} {
		got, err := FromCommand(command, []string{c.variable}, c.program)
		if err != nil || got.Mode != c.want || !reflect.DeepEqual(got.Command, command) {
			t.Errorf("%s: mode %s, command %q, %v", c.variable, got.Mode, got.Command, err)
		}
	}
}

func TestValidSettings(t *testing.T) {
	for _, c := range []struct{ variable, value string }{
		{"upstream_url", "http://127.0.0.1:8081"}, // Listen checks metrics_port, which a program may change
		{"upstream_url", "http://example.com:8080/base/"},
		{"upstream_url", "HTTP://[::1]:5000"},
		{"upstream_url", "unix:///" + strings.Repeat("x", 106)},
		{"upstream_url", "unix:///run/a%20b.sock"},
		{"max_body", "4611686018427387903"},
		{"exec_timeout", "1281023h"},
		{"exec_timeout", "4611686018"},
		{"max_inflight", "2147483647"},
		{"max_inflight", "-9"},
		{"port", "65535"},
	} {
		if _, err := fromEnv(t, ModeStreaming, c.variable+"="+c.value, "fprocess=cat", "mode=http", "http_upstream_url=", "WATCHDOG_UPSTREAM_URL="+map[bool]string{true: "", false: "http://x"}[c.variable == "upstream_url"]); err != nil {
			t.Errorf("%s=%s: %v", c.variable, c.value, err)
		}
	}
}

// One error for each cause.
func TestContradictoryQueueSettings(t *testing.T) {
	for _, c := range []struct{ environ, want string }{
		{"max_queue=4 max_inflight=0", `max_queue="4": expected max_inflight to be set too, because without a limit no request waits`},
		{"max_queue=4 max_inflight=-1 ready_queue=2", `max_queue="4": expected max_inflight to be set too, because without a limit no request waits`},
		{"max_queue=4 max_inflight=1 ready_queue=5", `ready_queue="5": expected a number from 0 to max_queue`},
		{"max_queue=4 max_inflight=many ready_queue=2", `max_inflight="many": expected a whole number of at most 2147483647, auto, or auto:64 with a number over 0`},
		{"max_queue=many max_inflight=1 ready_queue=2", `max_queue="many": expected a whole number of at most 2147483647`},
		{"max_queue=-1 max_inflight=1 ready_queue=2", `max_queue="-1": expected a number that is not negative`},
		{"max_queue=4 max_inflight=1 ready_queue=two", `ready_queue="two": expected a whole number of at most 2147483647`},
	} {
		cfg, err := fromEnv(t, ModeStreaming, append(strings.Fields(c.environ), "fprocess=cat")...)
		if err == nil && len(cfg.ignored) > 0 {
			err = cfg.ignored[0]
		}
		if err == nil || err.Error() != c.want {
			t.Errorf("%s:\ngot  %v\nwant %s", c.environ, err, c.want)
		}
	}
}

func TestMissingSettings(t *testing.T) {
	for _, c := range []struct {
		program Mode
		environ []string
		name    string
		want    string
	}{
		{ModeStreaming, nil, "function_process", "the handler's command (or fprocess) in mode streaming"},
		{ModeStreaming, []string{"mode=serializing", "fprocess="}, "function_process", "in mode serializing"},
		{ModeClassic, nil, "function_process", "in mode classic"},
		{ModeStreaming, []string{"mode=http"}, "upstream_url", "where the handler listens, in mode http"},
		{ModeStreaming, []string{"fprocess=cat", "jwt_auth=true", "OPENFAAS_NAMESPACE=x"}, "OPENFAAS_NAME", "jwt_auth"},
	} {
		_, err := fromEnv(t, c.program, c.environ...)
		if err == nil {
			t.Errorf("%q: no error", c.environ)
			continue
		}
		all := configErrors(t, err)
		if len(all) != 1 || all[0].Name != c.name || all[0].Value != "" || !strings.Contains(all[0].Expected, c.want) {
			t.Errorf("%q: %v", c.environ, err)
		}
	}
	for _, mode := range []string{"http", "static", "nonsense"} {
		_, err := fromEnv(t, ModeInproc, "mode="+mode)
		if want := `mode="` + mode + `": expected inproc or unset, because this program contains its handler`; err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if c, err := fromEnv(t, ModeStreaming, "mode=http", "upstream_url=http://x"); err != nil || c.Command != nil {
		t.Errorf("proxy only: %q %v", c.Command, err)
	}
}

func TestAllErrorsAreReportedTogether(t *testing.T) {
	_, err := fromEnv(t, ModeStreaming,
		"mode=http", "port=eighty", "WATCHDOG_EXEC_TIMEOUT=-5", "exec_timeout=5", "WATCHDOG_MAX_BODY=big", "log_level=warn",
		"upstream_url=https://x", "WATCHDOG_LOG_FORMAT=\n"+strings.Repeat("y", 200), "OPENFAAS_NAME=f", "ready_path=x\x00y")
	if err == nil {
		t.Fatal("no error")
	}
	want := `port="eighty": expected a whole number of at most 2147483647
WATCHDOG_EXEC_TIMEOUT="-5": expected seconds such as 30, or a duration such as 1m30s, not negative
WATCHDOG_MAX_BODY="big": expected a number of bytes such as 1048576, 512Mi or 1G
ready_path="x\x00y": expected text without a zero byte
upstream_url="https://x": expected http://host:port, with or without a base path, or unix:///path.sock; TLS is not supported because the connection does not leave the container
WATCHDOG_LOG_FORMAT="\n` + strings.Repeat("y", 99) + `"…: expected text or json`
	if err.Error() != want {
		t.Errorf("got\n%s\nwant\n%s", err, want)
	}
}

func TestValidate(t *testing.T) {
	c := DefaultConfig(ModeInproc)
	if err := c.Validate(); err == nil {
		t.Error("inproc without a handler is valid")
	}
	c.Handler = http.NotFoundHandler()
	if err := c.Validate(); err != nil {
		t.Error(err)
	}
	c.MetricsPort, c.ReadTimeout, c.MaxBody, c.Mode, c.ContentType = 70000, -1, -1, "", "\x7f"
	c.WriteTimeout, c.StaticPath = time.Duration(1<<62)+1, ""
	err := c.Validate()
	if err == nil || len(configErrors(t, err)) != 6 {
		t.Errorf("got %v", err)
	}
	c = DefaultConfig(ModeStatic)
	c.AutoInflight, c.MaxQueue, c.ReadyQueue, c.DiskPath, c.StuckTimeout = true, 1, 2, "", -1
	if err := c.Validate(); err == nil || len(configErrors(t, err)) != 5 {
		t.Errorf("got %v", err)
	}
	c.AutoInflight, c.MaxInflight, c.ReadyQueue, c.MinDisk, c.StuckTimeout = false, 1, 1, resource.Threshold{}, 0
	if err := c.Validate(); err != nil {
		t.Errorf("without disk_path: %v", err)
	}
	c = DefaultConfig(ModeStatic)
	c.StaticPath = ""
	if err := c.Validate(); err == nil || err.Error() != "static_path is not set: expected the directory to serve" {
		t.Error(err)
	}
}
