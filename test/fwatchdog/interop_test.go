package fwatchdog_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// interopCases are all cases of grpc-go's interop client, except those for the credentials of
// Google Cloud, and one that needs several servers.
var interopCases = []string{
	"empty_unary", "large_unary", "client_streaming", "server_streaming", "ping_pong", "empty_stream",
	"timeout_on_sleeping_server", "cancel_after_begin", "cancel_after_first_response",
	"status_code_and_message", "special_status_message", "custom_metadata",
	"unimplemented_method", "unimplemented_service", "rpc_soak", "channel_soak", "orca_per_rpc", "orca_oob",
}

// TestGRPCInterop runs grpc-go's interop client, with its interop server as the handler. INTEROP is the
// directory with both.
func TestGRPCInterop(t *testing.T) {
	dir := os.Getenv("INTEROP")
	if dir == "" {
		t.Skip("needs the programs of grpc-go: make test-interop")
	}
	server := fmt.Sprintf(`sh -c 'exec "$0" -port "$PORT"' '%s'`, filepath.Join(dir, "server"))
	runCases := func(t *testing.T, authority string, env ...string) {
		for _, name := range interopCases {
			t.Run(name, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), programtest.WaitTimeout)
				defer cancel()
				cmd := exec.CommandContext(ctx, filepath.Join(dir, "client"), "-test_case", name,
					"-server_host", "passthrough:///"+authority, "-server_port", "0",
					"-soak_per_iteration_max_acceptable_latency_ms", "60000", "-soak_overall_timeout_seconds", "60")
				if strings.HasPrefix(name, "orca_") { // this balancer receives the server's load reports
					cmd.Args = append(cmd.Args, "-service_config_json", `{"loadBalancingConfig":[{"test_backend_metrics_load_balancer":{}}]}`)
				}
				cmd.Env = append([]string{"LANG=C"}, env...)
				if out, err := cmd.CombinedOutput(); err != nil {
					t.Errorf("%v: %s", err, programtest.Clip(string(out)))
				}
			})
		}
	}
	t.Run("fwatchdog", func(t *testing.T) {
		runCases(t, start(t, "mode=http", "fprocess="+server, "upstream_url=").ready().Addr)
	})
	t.Run("weir", func(t *testing.T) {
		weir := programtest.NewLocalWeir(t, fmt.Sprintf(`functions:
  interop:
    fprocess: %q
    environment: {mode: http, max_memory: "off", healthcheck_interval: 1ms}
`, server)).Launch().Ready()
		runCases(t, "interop.default:80", "HTTPS_PROXY="+tunnelTo(t, weir.Addr))
	})
}

// tunnelTo returns the URL of an HTTP proxy that connects all its clients to addr. weir finds the
// function by the authority, and the interop client cannot set one that differs from the address.
func tunnelTo(t testing.TB, addr string) string {
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		to, err := net.Dial("tcp", addr)
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadGateway)
			return
		}
		defer to.Close()
		from, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			return
		}
		defer from.Close()
		io.WriteString(from, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			io.Copy(to, from)
			to.Close()
		}()
		io.Copy(from, to)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}
