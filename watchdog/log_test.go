package watchdog

import (
	"net/http"
	"strings"
	"testing"

	"github.com/weir-run/weir/internal/base/contract"
	"github.com/weir-run/weir/test/support/programtest"
)

func TestJSONLog(t *testing.T) {
	t.Parallel()
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {}, "log_format=json", "log_call_id=true")
	get(t, w.url+"/x?y=1", contract.HeaderCallID, "abc-1")
	get(t, w.url+"/x?y=2", contract.HeaderCallID, "no\"good")
	programtest.Eventually(t, "both requests are logged", func() bool { return strings.Count(w.output.String(), `"msg":"request"`) == 2 })
	log := w.output.String()
	for line := range strings.SplitSeq(strings.TrimSpace(log), "\n") {
		if !strings.HasPrefix(line, "{") || !strings.HasSuffix(line, "}") {
			t.Errorf("not JSON: %s", line)
		}
	}
	if !strings.Contains(log, `"call_id":"abc-1"`) || !strings.Contains(log, `"call_id":"invalid"`) {
		t.Errorf("call IDs: %s", log)
	}
}

func TestProbesAreNotLogged(t *testing.T) {
	t.Parallel()
	w := startInproc(t, func(w http.ResponseWriter, r *http.Request) {})
	get(t, w.url+"/probe", "User-Agent", "kube-probe/1.35")
	get(t, w.url+"/request")
	programtest.Eventually(t, "the request is logged", func() bool {
		return strings.Contains(w.output.String(), "GET /request - 200 - ContentLength: 0B (")
	})
	if strings.Contains(w.output.String(), "/probe") {
		t.Error("the probe is logged")
	}
}

func TestAppendSize(t *testing.T) {
	for n, want := range map[int64]string{0: "0B", 999: "999B", 1000: "1kB", 1234: "1.234kB", 1048576: "1.049MB", 1 << 40: "1.1TB"} {
		if got := string(appendSize(nil, n)); got != want {
			t.Errorf("%d: %q, want %q", n, got, want)
		}
	}
}
