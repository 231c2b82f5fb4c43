package chart

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// template is render without a password, and with any arguments.
func template(t *testing.T, dir string, args ...string) string {
	t.Helper()
	return helm(t, append([]string{"template", "weir", dir, "--kube-version", "1.35"}, args...)...)
}

// Argo CD renders the chart without a cluster, and applies every difference.
func TestRenderingsAreIdentical(t *testing.T) {
	first := template(t, chartDir)
	expectSame(t, template(t, chartDir), first)
	if strings.Contains(first, "password: ") {
		t.Error("a password that is the same in every rendering is predictable")
	}
}

// Flux appends the digest of an OCI artifact or the commit to the version.
func TestVersionsBecomeValidLabels(t *testing.T) {
	valid := regexp.MustCompile(`^[A-Za-z0-9]([-_.A-Za-z0-9]{0,61}[A-Za-z0-9])?$`)
	for _, version := range []string{"0.1.0+6e2e5ab1c3f4", "0.1.0+" + strings.Repeat("a", 51) + ".b-" + strings.Repeat("c", 20)} {
		dir := t.TempDir()
		if err := os.CopyFS(dir, os.DirFS(chartDir)); err != nil {
			t.Fatal(err)
		}
		write(t, dir+"/Chart.yaml", fmt.Sprintf("{apiVersion: v2, name: weir, version: %q, appVersion: %[1]q}", version))
		labels := regexp.MustCompile(`(?:helm.sh/chart|app.kubernetes.io/version): (.*)`).FindAllStringSubmatch(render(t, dir), -1)
		if len(labels) == 0 {
			t.Fatal("no labels")
		}
		for _, label := range labels {
			if !valid.MatchString(strings.Trim(label[1], `"`)) {
				t.Fatalf("invalid label %s", label[0])
			}
		}
	}
}

// OpenShift rejects pods with IDs outside the range of their namespace. Elsewhere, a volume needs a group.
func TestNoFixedUser(t *testing.T) {
	for args, want := range map[string]string{
		"--set services.enabled=true":                                       "",
		"--set store.embedded=true --api-versions security.openshift.io/v1": "",
		"--set store.embedded=true":                                         "fsGroup: 65532",
		"--set store.embedded=true,podSecurityContext.fsGroup=1000680000":   "fsGroup: 1000680000",
	} {
		ids := regexp.MustCompile(`(runAsUser|runAsGroup|fsGroup): .*`).FindAllString(template(t, chartDir, strings.Fields(args)...), -1)
		if got := strings.Join(ids, ", "); got != want {
			t.Errorf("%s: %q, want %q", args, got, want)
		}
	}
}

// No other policy can take back what the chart's allows, so no port may stay open to everybody.
func TestNetworkPolicyAdmitsNamedSources(t *testing.T) {
	const all = "services.enabled=true,dashboard.service=true,"
	const from, servicesFrom = "networkPolicy.from[0].podSelector.matchLabels.app=proxy", "networkPolicy.servicesFrom[0].podSelector.matchLabels.app=caller"
	for values, want := range map[string]string{
		from:                      "http:[proxy] 8083:[proxy] 10000:[proxy] metrics:[]",
		from + "," + servicesFrom: "http:[proxy] 8083:[proxy] 10000:[caller] metrics:[]",
		from + ",networkPolicy.metricsFrom[0].podSelector.matchLabels.app=prometheus": "http:[proxy] 8083:[proxy] 10000:[proxy] metrics:[ prometheus]",
	} {
		var policy struct {
			Spec struct {
				Ingress []struct {
					Ports []struct{ Port string }
					From  []struct {
						Pods struct {
							Labels struct{ App string } `yaml:"matchLabels"`
						} `yaml:"podSelector"`
					}
				}
			}
		}
		if err := yaml.Unmarshal([]byte(template(t, chartDir, "-s", "templates/networkpolicy.yaml", "--set", all+values)), &policy); err != nil {
			t.Fatal(err)
		}
		var rules []string
		for _, rule := range policy.Spec.Ingress {
			var apps []string
			for _, peer := range rule.From {
				apps = append(apps, peer.Pods.Labels.App)
			}
			rules = append(rules, fmt.Sprintf("%s:%v", rule.Ports[0].Port, apps))
		}
		if got := strings.Join(rules, " "); got != want {
			t.Errorf("%s: %s, want %s", values, got, want)
		}
	}
}

func TestNoNetworkPolicyWithoutClients(t *testing.T) {
	const metricsFrom = "networkPolicy.metricsFrom[0].podSelector.matchLabels.app=prometheus"
	for _, values := range []string{"services.enabled=true", metricsFrom} {
		if strings.Contains(render(t, chartDir, values), "kind: NetworkPolicy") {
			t.Errorf("%s: a policy opens a namespace that denies all", values)
		}
	}
	if notes := renderNotes(t, metricsFrom); !strings.Contains(notes, "metricsFrom has no effect") {
		t.Errorf("the notes are %s", notes)
	}
	out, err := tryHelm(t, "template", "weir", chartDir, "--kube-version", "1.35", "--set", "networkPolicy.servicesFrom[0].podSelector.matchLabels.app=caller")
	if err == nil || !strings.Contains(out, "needs networkPolicy.from") {
		t.Errorf("servicesFrom alone: %v, %.200q", err, out)
	}
}

func TestLoadBalancerKeepsTheAddressesOfCallers(t *testing.T) {
	for values, want := range map[string]string{
		"service.type=LoadBalancer":                                       "Local",
		"service.type=LoadBalancer,service.externalTrafficPolicy=Cluster": "Cluster",
		"service.type=NodePort":                                           "",
		"service.type=NodePort,service.externalTrafficPolicy=Local":       "Local",
		"service.externalTrafficPolicy=Local":                             "", // Kubernetes would refuse it
	} {
		_, rest, _ := strings.Cut(render(t, chartDir, values), "externalTrafficPolicy: ")
		if got, _, _ := strings.Cut(rest, "\n"); got != want {
			t.Errorf("%s: %q, want %q", values, got, want)
		}
	}
}

func TestEmbeddedStoreSyncsByDefault(t *testing.T) {
	if !strings.Contains(render(t, chartDir, "store.embedded=true"), `{name: WEIR_NATS_SYNC, value: "always"}`) {
		t.Error("WEIR_NATS_SYNC is not always")
	}
}

// Only the configuration of an external server decides when it writes to disk.
func TestSyncAlwaysNeedsTheEmbeddedStore(t *testing.T) {
	for _, url := range []string{"store.nats.url", "env.WEIR_NATS_URL"} {
		out, err := tryHelm(t, "template", "weir", chartDir, "--kube-version", "1.35", "--set", "store.sync=always,"+url+"=nats://nats:4222")
		if err == nil || !strings.Contains(out, "sync_interval") {
			t.Errorf("%s: %v, %.200q, want an error that names sync_interval", url, err, out)
		}
	}
}

// A variable keeps its value when the pod is resized in place. weir sets the runtime's limit from its cgroup.
func TestNoGoMemoryLimitOutlastsAResize(t *testing.T) {
	if strings.Contains(render(t, chartDir), "GOMEMLIMIT") {
		t.Error("the chart sets GOMEMLIMIT")
	}
}
