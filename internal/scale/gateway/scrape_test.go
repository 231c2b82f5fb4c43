package gateway

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/internal/base/function"
)

var portKinds = map[string]function.ServicePort{"HTTP": {}, "detected": {Detect: true}, "TCP": {TCP: true}}

func TestScrapeOfOwnEndpoint(t *testing.T) {
	t.Parallel()
	const prometheus = contract.HeaderScrapeTimeout + ": 10\r\nUser-Agent: anything\r\n"
	for name, port := range portKinds {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newPortFixture(t, port, func(fn *function.Function) { fn.Info.EnvVars = map[string]string{"exempt_probes": "false"} })
			get := func(host, header string) string {
				t.Helper()
				c := f.connect(f.portAddr, "GET /any/path HTTP/1.1\r\nHost: "+host+"\r\n")
				c.send(header + "\r\n")
				response, err := http.ReadResponse(c.in, nil)
				if err != nil || response.StatusCode != http.StatusOK {
					t.Fatalf("%v, %v", response, err)
				}
				body, _ := io.ReadAll(response.Body)
				return string(body)
			}
			expectNoSamples := func() {
				t.Helper()
				for _, header := range []string{
					prometheus, "User-Agent: Prometheus/3.5.0\r\n", "Accept: application/openmetrics-text;version=1.0.0\r\n",
					"Authorization: Bearer " + strings.Repeat("t", 4000) + "\r\nAccept: text/plain;version=0.0.4\r\n",
				} {
					if body := get(f.portAddr, header); !strings.HasPrefix(body, "#") || strings.Count(body, "\n") != 1 {
						t.Errorf("%.60q gets %q", header, body)
					}
				}
				if d := f.demand("f"); d.Requests > 0 || f.WakeCount() > 0 {
					t.Errorf("scrapes count: %+v", d)
				}
			}
			expectNoSamples()
			go http.Serve(f.pod, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "sample 1\n") }))
			f.startPod()
			expectNoSamples()

			for host, header := range map[string]string{
				"f.ns.svc:9090": prometheus,
				fmt.Sprint("192.0.2.1:", portOf(f.portAddr)): prometheus, // a Service that happens to have the same port
				f.portAddr: "Accept: */*\r\n", // a proxy that reads endpoints
			} {
				if body := get(host, header); body != "sample 1\n" {
					t.Errorf("Host %s: %q", host, body)
				}
			}
		})
	}
}
