package e2e

import (
	"fmt"
	"io"
	"net/http"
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
			req, _ := http.NewRequest(http.MethodGet, url+"/overview?details=f."+r.namespace, nil)
			req.SetBasicAuth("admin", password)
			req.Header.Set("X-Weir-Dashboard", "1")
			response, err := plainClient.Do(req)
			if err != nil {
				return err
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			if !strings.Contains(string(text), `{"running":4`) && !strings.Contains(string(text), `{"running":3.9`) {
				return fmt.Errorf("%s %s, %v", response.Status, text, err)
			}
			return nil
		})
	}
}
