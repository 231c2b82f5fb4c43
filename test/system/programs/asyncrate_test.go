package programs_test

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// limitedAPI allows five requests a second, and logs the time of each. A burst of one forgives a request that a busy machine delays.
const limitedAPI = `daemon off; master_process off; pid nginx.pid; events {}
http {
    log_format times $msec; access_log attempts times;
    client_body_temp_path temp; proxy_temp_path temp; fastcgi_temp_path temp; uwsgi_temp_path temp; scgi_temp_path temp;
    limit_req_zone $server_port zone=api:1m rate=5r/s;
    server { listen %s; location / { limit_req zone=api burst=1 nodelay; empty_gif; } }
}`

func TestAsyncRateKeepsToTheLimitOfNginx(t *testing.T) {
	const records, perSecond = 90, 4.5
	w, api := standIns(t), programtest.FreeAddr(t)
	w.Write("nginx.conf", fmt.Sprintf(limitedAPI, api))
	startTool(t, w, `exec nginx -e stderr -p "$PWD" -c nginx.conf`)
	waitForListener(t, api)
	w.Write("stack.yaml", fmt.Sprintf(`functions:
  f:
    fprocess: curl -fsS -o /dev/null http://%s/
    annotations: {weir/min: "0", weir/retry-min-wait: 1s, weir/async-rate: %g/s}
`, api, perSecond))
	w.Launch().Ready()
	shell(t, fmt.Sprintf("seq %d | HOME=%s WEIR_URL=%s %s calls submit f", records, w.Dir, w.URL, programtest.BuildWeir(t)))

	log, err := os.ReadFile(w.Dir + "/attempts")
	times := strings.Fields(string(log))
	if err != nil || len(times) < records || len(times) > 1.1*records {
		t.Fatalf("got %d attempts for %d records, %v", len(times), records, err)
	}
	first, _ := strconv.ParseFloat(times[0], 64)
	last, _ := strconv.ParseFloat(times[len(times)-1], 64)
	t.Logf("%d attempts in %.1f s", len(times), last-first)
	if most := 1.1 * records / perSecond; last-first > most {
		t.Errorf("want at most %.1f s", most)
	}
}
