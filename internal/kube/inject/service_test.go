package inject

import (
	"fmt"
	"strings"
	"testing"
)

func TestUnusableServices(t *testing.T) {
	const port = "ports: [{port: 8080}], "
	x := app("x", "", http)
	second := func(spec string) string {
		return service("x", port) + object("Service", "second", "spec: {selector: {app: x}, "+spec+"}")
	}
	choosing := func(name string) string {
		return strings.Replace(x, "{name: x}", "{name: x, annotations: {weir/service: "+name+"}}", 1)
	}
	for name, c := range map[string]struct{ input, want string }{
		"UDP":                 {x + service("x", "ports: [{port: 80}, {port: 53, protocol: UDP}]"), "Service x has the port 53/UDP"},
		"not ready":           {x + service("x", port+"publishNotReadyAddresses: true"), "publishNotReadyAddresses"},
		"external policy":     {x + service("x", port+"type: NodePort, externalTrafficPolicy: Local"), "externalTrafficPolicy"},
		"one of two":          {x + second(port+"internalTrafficPolicy: Local"), "Service second: its internalTrafficPolicy"},
		"the other is chosen": {choosing("x") + second(port+"internalTrafficPolicy: Local"), ""},
		"none is chosen":      {choosing("none") + second(port+"internalTrafficPolicy: Local"), ""},
		"for peers":           {x + second("clusterIP: None, publishNotReadyAddresses: true"), ""},
		"no selector":         {choosing("s") + object("Service", "s", "spec: {}"), "no selector"},
		"shared":              {x + strings.Replace(x, "name: x", "name: canary", 1) + service("x", port), "several workloads: canary, x"},
		"workload twice":      {x + x + service("x", port), ""},
	} {
		t.Run(name, func(t *testing.T) {
			_, warnings := must(t, Options{}, c.input)
			wantWarning(t, warnings, c.want)
		})
	}
}

func TestNoClaimWithoutServices(t *testing.T) {
	for _, container := range []string{"", "args: [--leader-elect]"} {
		if _, warnings := must(t, Options{}, app("x", "", container)); warnings == "" || strings.Contains(warnings, "nothing would wake") {
			t.Errorf("%s: %q", container, warnings)
		}
	}
}

// A label that all workloads share must not make each of them look at all Services.
func TestServicesAreFoundWithoutSearch(t *testing.T) {
	b := manifestSet{index: objectIndex{}}
	for i := range 100 {
		labels := mapOf("release", plainStringNode("shop"), "app", plainStringNode(fmt.Sprint("app", i)))
		b.workloads = append(b.workloads, workloadLabels{labels: labels})
		b.add("Service", mapOf("spec", mapOf("selector", labels)))
	}
	b.finishIndexing()
	if found := b.index.find("Service", "", labelIndexTerms(b.workloads[0].labels)...); len(found) != 1 {
		t.Errorf("%d candidates, want 1", len(found))
	}
}
