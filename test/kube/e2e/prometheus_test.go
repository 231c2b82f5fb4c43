package e2e

import (
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/weir-run/weir/test/support/programtest"
)

// Prometheus makes a target of every endpoint of a Service. It counts a pod's series once, and wakes nothing.
func TestPrometheusCountsPodsOnce(t *testing.T) {
	r := serviceRelease(t)
	prometheus, err := program("prometheus")
	if err != nil {
		t.Skip(err)
	}
	a := plainEcho.start(t, r, "measured")
	a.k(t, "patch", "service", a.name, "-p", `{"spec": {"ports": [
		{"name": "detected", "port": 9100, "targetPort": 8080}, {"name": "tcp", "port": 9200, "targetPort": 8080}]}}`)
	a.inject(t, "--zero-after=1h")
	a.onlyPod(t)

	page, err := os.ReadFile(root + "/docs/guides/monitoring.md")
	if err != nil {
		t.Fatal(err)
	}
	dropRule := regexp.MustCompile(`\{source_labels: .*action: drop\}`).FindString(string(page))
	// port replaces that of each target, as the annotation prometheus.io/port does.
	port := func(n int) string {
		return fmt.Sprintf(`{source_labels: [__address__], regex: '(.+):\d+', replacement: '$1:%d', target_label: __address__}`, n)
	}
	job := func(name string, rules ...string) string {
		return fmt.Sprintf(`{job_name: %s, kubernetes_sd_configs: [{role: endpointslice, kubeconfig_file: %q, namespaces: {names: [%s]}}], relabel_configs: [
			{source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_port_name], regex: '%s;.+', action: keep},
			{source_labels: [__meta_kubernetes_endpointslice_port_name], target_label: port}, %s]}`,
			name, r.c.kubeconfig, r.namespace, a.name, strings.Join(rules, ", "))
	}
	query := startPrometheus(t, prometheus, job("endpoints"), job("annotated", port(8080)), job("dropped", port(8082), dropRule))
	expect := func(expression, want string) {
		t.Helper()
		eventually(t, expression+" is "+want, func() error {
			got, err := query(expression)
			if err == nil && got != want {
				err = fmt.Errorf("it is %s", got)
			}
			return err
		})
	}

	// The Service has three ports, and three endpoints: the pod, and two instances of weir.
	expect(`count(up{job="endpoints"} == 1)`, "9")
	expect(`count(up{job="annotated"})`, "9")
	expect(`count(up{job="dropped"})`, "3")
	for _, name := range []string{"endpoints", "annotated"} {
		if got, err := query(`sum(scrape_samples_scraped{job="` + name + `"})`); got != "3" {
			t.Errorf("job %s has %s samples, want one for each port of the pod; %v", name, got, err)
		}
	}

	a.scale(t, 0)
	a.waitForZero(t)
	expect(`count(count_over_time(scrape_samples_scraped{job="endpoints"}[3s]) > 1)`, "6")
	if n, err := a.replicas(); n != 0 || err != nil {
		t.Errorf("%d replicas while weir's endpoints are scraped; %v", n, err)
	}
}

// startPrometheus runs Prometheus until the test ends. query returns the first value of an expression.
func startPrometheus(t *testing.T, program string, jobs ...string) (query func(string) (string, error)) {
	t.Helper()
	dir, address := t.TempDir(), programtest.FreeAddr(t)
	config := "global: {scrape_interval: 1s}\nscrape_configs: [" + strings.Join(strings.Fields(strings.Join(jobs, ", ")), " ") + "]\n"
	if err := os.WriteFile(filepath.Join(dir, "prometheus.yml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "--web.listen-address="+address, "--log.level=warn")
	cmd.Dir, cmd.Stderr = dir, t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
	return func(expression string) (string, error) {
		response, err := plainClient.Get("http://" + address + "/api/v1/query?query=" + url.QueryEscape(expression))
		if err != nil {
			return "", err
		}
		defer response.Body.Close()
		var body struct {
			Data struct{ Result []struct{ Value [2]any } }
		}
		if err := json.NewDecoder(response.Body).Decode(&body); err != nil || len(body.Data.Result) == 0 {
			return "nothing", err
		}
		return fmt.Sprint(body.Data.Result[0].Value[1]), nil
	}
}
