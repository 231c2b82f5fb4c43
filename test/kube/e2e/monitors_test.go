package e2e

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
)

// A function goes to zero while monitors call it through weir and through its own Service. None of them
// fails, or wakes it.
func TestMonitorsKeepNothingAwake(t *testing.T) {
	r := serviceRelease(t)
	spec := behindService("monitored")
	spec.Annotations["weir/ignore-paths"] = "/healthz"
	spec.Env = map[string]string{"exempt_probe_paths": "/healthz"} // for requests that the Service sends to the pod
	f := r.deploy(t, spec)
	f.waitForSlice(t)
	urls := []string{r.service(t, f.name) + "/healthz", r.service(t, "weir") + f.path() + "/healthz"}
	mark := r.c.auditPosition(t)
	if resp, text, err := tryDo(http.MethodGet, strings.TrimSuffix(urls[1], "healthz"), nil); err != nil || resp.StatusCode != http.StatusOK {
		t.Fatalf("%q, %v", text, err)
	}
	forwarded, answered := map[string]int{}, map[string]int{}
	eventually(t, "weir answers all monitors", func() error {
		for _, url := range urls {
			resp, text, err := tryDo(http.MethodGet, url, nil)
			switch {
			case err != nil || resp.StatusCode != http.StatusOK:
				t.Errorf("%s: %q, %v", url, text, err)
			case resp.Header.Get("X-Weir-Monitor") == "zero":
				answered[url]++
			default:
				forwarded[url]++
			}
		}
		if answered[urls[0]] < 10 || answered[urls[1]] < 10 {
			return fmt.Errorf("answered: %v", answered)
		}
		return nil
	})
	if len(forwarded) != len(urls) {
		t.Errorf("forwarded while the pod ran: %v", forwarded)
	}
	if writes := f.replicaWrites(t, mark, 0); len(writes) != 2 {
		t.Errorf("want one start and one stop: %+v", writes)
	}
}
