package e2e

import (
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"testing"
)

// The dashboards of all instances show the requests of all of them, although only the leader measures them.
func TestDashboardOfEveryInstance(t *testing.T) {
	r := requireNode(t).install(t, "e2e-dashboard", "dashboard.service=true")
	t.Cleanup(func() { r.c.helm(t, "uninstall", "weir", "-n", r.namespace) })
	spec := scaleToZero("f", nil)
	spec.Memory = "2Gi" // a new fwatchdog assumes 256 MiB for each request
	f := r.deploy(t, spec)
	dashboards := []string{strings.Replace(r.service(t, "weir-dashboard"), ":8080", ":8083", 1)}
	for _, w := range r.instances(t, 2) {
		occupy(t, w.url+f.path(), 2)
		dashboards = append(dashboards, "http://"+w.ip+":8083")
	}
	for _, url := range dashboards {
		eventually(t, url+" shows four requests", func() error {
			return overviewHas(url, "f."+r.namespace, `\{"running":(4|3\.9)`)
		})
	}

	t.Log("they also show why a function does not start")
	for name, c := range map[string]struct {
		env    map[string]string
		image  string
		reason string
	}{
		"crashes": {env: map[string]string{"max_inflight": "invalid"}, reason: "exit code 1"},
		"missing": {image: "registry.invalid/none:1", reason: "registry.invalid"},
	} {
		spec := functionSpec{Name: name, Replicas: 1, Annotations: map[string]string{"weir/function": "true"}, Env: c.env}
		spec.Patch = func(d map[string]any) {
			if c.image != "" {
				container(d)["image"], container(d)["imagePullPolicy"] = c.image, "IfNotPresent"
			}
		}
		r.deploy(t, spec)
		for _, url := range dashboards {
			eventually(t, url+" shows the trouble of "+name, func() error {
				return overviewHas(url, name+"."+r.namespace, `"name":"`+name+`[^{]*"health":\{"trouble":.*?"reason":"(\\"|[^"])*`+c.reason)
			})
		}
	}
}

// overviewHas returns an error unless what the dashboard's page reads matches a pattern.
func overviewHas(dashboard, details, pattern string) error {
	req, _ := http.NewRequest(http.MethodGet, dashboard+"/overview?details="+details, nil)
	req.SetBasicAuth("admin", password)
	req.Header.Set("X-Weir-Dashboard", "1")
	response, err := plainClient.Do(req)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if !regexp.MustCompile(pattern).Match(text) {
		return fmt.Errorf("%s %s, %v", response.Status, text, err)
	}
	return nil
}
