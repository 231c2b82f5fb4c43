package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// gatewayAPIModule has the version that the Makefile's Traefik is built with.
const gatewayAPIModule = "sigs.k8s.io/gateway-api@v1.5.1"

// gatewayCRDs returns the directory of the Gateway API's CRDs in the module cache, and downloads them if necessary.
func gatewayCRDs() (string, error) {
	cmd := exec.Command("go", "mod", "download", "-json", gatewayAPIModule)
	cmd.Dir = os.TempDir() // outside weir's module
	text, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("download %s: %w\n%s", gatewayAPIModule, err, text)
	}
	var module struct{ Dir string }
	err = json.Unmarshal(text, &module)
	return filepath.Join(module.Dir, "config/crd/standard"), err
}

// publicGateway needs the port of Traefik's entry point.
const publicGateway = `apiVersion: gateway.networking.k8s.io/v1
kind: GatewayClass
metadata: {name: traefik}
spec: {controllerName: traefik.io/gateway-controller}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: public}
spec:
  gatewayClassName: traefik
  listeners: [{name: web, protocol: HTTP, port: %s}]
`

var httpRouteExample = regexp.MustCompile("```yaml\n(apiVersion: .*\nkind: HTTPRoute\n[^`]*)```")

// Each HTTPRoute of the Ingress guide wakes a function, and publishes none of weir's own routes.
func TestHTTPRoutesOfTheGuide(t *testing.T) {
	c := requireNode(t)
	path, err := program("traefik/bin/traefik")
	if err != nil {
		t.Skip("needs Traefik from conda-forge: run make e2e-deps")
	}
	crds, err := gatewayCRDs()
	if err != nil {
		t.Fatal(err)
	}
	guide, err := os.ReadFile(filepath.Join(root, "docs/guides/ingress.md"))
	if err != nil {
		t.Fatal(err)
	}
	c.k(t, "apply", "--server-side", "-f", crds)
	t.Cleanup(func() { _, _ = c.kubectl("", "delete", "-f", crds) })
	c.k(t, "wait", "--for=condition=Established", "crd", "--all")

	r := sharedRelease(t)
	shop := r.deploy(t, scaleToZero(r.unused("routed"), map[string]string{"weir/zero-after": "2s"}))
	traefik := startTraefikWith(t, path, r, "kubernetesGateway")
	c.apply(t, r.namespace, fmt.Sprintf(publicGateway, traefik[strings.LastIndex(traefik, ":")+1:]))
	for _, m := range httpRouteExample.FindAllStringSubmatch(string(guide), -1) {
		c.apply(t, r.namespace, strings.ReplaceAll(m[1], "shop.default", shop.name+"."+r.namespace))
	}

	byPath := func(path string) keyedCall { return keyedCall{url: traefik + path, host: "functions.example.com"} }
	byHost := func(path string) keyedCall { return keyedCall{url: traefik + path, host: "shop.example.com"} }
	for _, call := range []keyedCall{byPath(shop.path()), byHost("/")} {
		call.waitFor(t, http.StatusOK)
		shop.waitUntilZero(t)
		call.expect(t, http.StatusOK)
	}
	for _, own := range []string{"/system/functions", "/wake-function/" + shop.name} {
		byPath(own).expect(t, http.StatusNotFound)
		byHost(own+"?status=418").expect(t, http.StatusTeapot) // the function answers
	}
}
