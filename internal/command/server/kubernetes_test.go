//go:build !nokubernetes

package server

import (
	"os"
	"regexp"
	"testing"
)

func TestServiceURL(t *testing.T) {
	rendered, err := os.ReadFile("../../../deploy/weir.yaml")
	if err != nil {
		t.Fatal(err)
	}
	ofChart := regexp.MustCompile(`WEIR_HOSTS.*\s+value: "(.*)"`).FindStringSubmatch(string(rendered))[1]
	for hosts, want := range map[string]string{
		ofChart: "http://weir.weir.svc:8080",
		"example.com,gateway.openfaas.svc:8080,a.weir.svc": "http://a.weir.svc",
		"example.com": "",
	} {
		if got := serviceURL(hosts, "weir"); got != want {
			t.Errorf("%s: %q, want %q", hosts, got, want)
		}
	}
}
