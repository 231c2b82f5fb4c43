package main_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// A real Prometheus alerts when the store is full, when it is away while nobody calls, and when it returns empty.
//
//test:slow
func TestStoreAlerts(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("prometheus"); err != nil {
		t.Skip("prometheus is not installed")
	}
	dir := t.TempDir()
	nats := newNatsIn(t, dir, "single", "")
	p := startLocal(t, "functions:\n"+stackEntry("stopped", "cat", nil, []string{`weir/stopped: "true"`}), "WEIR_NATS_URL="+nats.URL, "WEIR_ASYNC_MAX_CALLS=1")
	rules, err := filepath.Abs(monitoringDir + "/alerts.yaml")
	if err != nil {
		t.Fatal(err)
	}
	prometheus := startPrometheus(t, fmt.Sprintf(`
global: {scrape_interval: 500ms, evaluation_interval: 500ms}
rule_files: [%q]
scrape_configs: [{job_name: weir, static_configs: [{targets: [%q]}]}]
`, rules, strings.Split(p.MetricsURL, "/")[2]))
	p.waitAccepted("stopped", "x")
	prometheus.waitFor("weir_async_store_up and on () absent(ALERTS)")

	if id, _, err := p.submit(http.MethodPost, "stopped", "x"); id != "" || err != nil {
		t.Fatalf("%v, accepted as %q", err, id)
	}
	prometheus.waitFor(`ALERTS{alertname="AsyncStoreFull"}`)
	nats.Kill()
	prometheus.waitFor(`ALERTS{alertname="AsyncStoreAway"}`)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	nats.Start()
	prometheus.waitFor(`ALERTS{alertname="AsyncStoreLostData",stream="queue"} and on () absent(ALERTS{alertname="AsyncStoreAway"})`)
}
