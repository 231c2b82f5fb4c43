package inject

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// app returns the Deployment NAME, whose pods have the label app: NAME. The arguments are entries in flow style.
func app(name, pod, container string) string {
	if !strings.Contains(container, "image:") {
		container = "image: example/app:1, " + container
	}
	return fmt.Sprintf("---\napiVersion: apps/v1\nkind: Deployment\nmetadata: {name: %[1]s}\nspec:\n  selector: {matchLabels: {app: %[1]s}}\n"+
		"  template:\n    metadata: {labels: {app: %[1]s}}\n    spec: {containers: [{name: main, %s}], %s}\n", name, container, pod)
}

func object(kind, name, rest string) string {
	return fmt.Sprintf("---\nkind: %s\nmetadata: {name: %s}\n%s\n", kind, name, rest)
}

func service(name, spec string) string {
	return object("Service", name, "spec: {selector: {app: "+name+"}, "+spec+"}")
}

func in(namespace, manifest string) string {
	return strings.ReplaceAll(manifest, "\nmetadata: {", "\nmetadata: {namespace: "+namespace+", ")
}

func statefulSet(manifest, spec string) string {
	return strings.NewReplacer("Deployment", "StatefulSet", "\nspec:\n", "\nspec:\n  volumeClaimTemplates: [{metadata: {name: v}}]\n  "+spec+"\n").Replace(manifest)
}

// mounting returns the Deployment x with the volume v at a path.
func mounting(source, path, container string) string {
	return app("x", "volumes: [{name: v, "+source+"}]", "volumeMounts: [{name: v, mountPath: "+path+"}], "+container)
}

func recreating(manifest string) string {
	return strings.Replace(manifest, "\nspec:\n", "\nspec:\n  strategy: {type: Recreate}\n", 1)
}

func withPodAnnotations(entries, manifest string) string {
	return strings.Replace(manifest, "{labels:", "{annotations: {"+entries+"}, labels:", 1)
}

const (
	http     = "ports: [{name: http, containerPort: 8080}]"
	postgres = "image: postgres:17, ports: [{containerPort: 5432}]"
	claim    = "persistentVolumeClaim: {claimName: c}"
	emptyDir = "emptyDir: {}"
)

// annotationsOf returns those of the first object.
func annotationsOf(t *testing.T, stream string) map[string]any {
	annotations, _ := objects(t, stream)[0]["metadata"].(map[string]any)["annotations"].(map[string]any)
	return annotations
}

// TestLeftOut: each input begins with the workload x, and gets a web server as a second one.
//
//test:slow
func TestLeftOut(t *testing.T) {
	const noPort, onlyMetrics, noVolume = "declares no TCP port", "Services have no TCP port", "without a lasting volume"
	exposed := service("x", "ports: [{port: 80, targetPort: 8080}]")
	account := app("x", "serviceAccountName: x", http) + exposed +
		object("ClusterRoleBinding", "b", "roleRef: {kind: ClusterRole, name: r}\nsubjects: [{kind: ServiceAccount, name: x, namespace: a}]")
	for name, c := range map[string]struct{ input, reason string }{
		"web without Services":   {app("x", "", http), ""},
		"no port":                {app("x", "", ""), noPort},
		"metrics and health":     {app("x", "", "ports: [{name: http-metrics, containerPort: 80}, {name: healthz, containerPort: 81}]"), noPort},
		"a name with prom":       {app("x", "", "ports: [{name: promotions, containerPort: 80}]"), ""},
		"scraped port":           {strings.Replace(app("x", "", "ports: [{containerPort: 9100}]"), "{labels:", "{annotations: {prometheus.io/port: '9100'}, labels:", 1), noPort},
		"scraped main port":      {strings.Replace(app("x", "", "ports: [{containerPort: 4000}]"), "{labels:", "{annotations: {prometheus.io/port: '4000'}, labels:", 1), ""},
		"UDP":                    {app("x", "", "ports: [{containerPort: 53, protocol: UDP}]"), noPort},
		"exporter":               {app("x", "", "image: oliver006/redis_exporter, "+http), noPort},
		"admission port":         {app("x", "", "ports: [{name: webhook-server, containerPort: 9443}]"), noPort},
		"port of the kubelet":    {app("x", "", "ports: [{name: https, containerPort: 10250}]"), noPort},
		"receiver of webhooks":   {app("x", "", "ports: [{name: webhook, containerPort: 9000}]"), ""},
		"Service without a port": {app("x", "", "") + exposed, ""},
		"Service of another":     {app("x", "", http) + service("y", ""), "no Service"},
		"other namespace":        {in("a", app("x", "", http)) + in("b", exposed), "no Service"},
		"namespace left open":    {in("a", app("x", "", http)) + exposed, ""},
		"headless":               {app("x", "", http) + service("x", "clusterIP: None, ports: [{port: 8080}]"), "headless"},
		"also headless":          {app("x", "", http) + service("x", "clusterIP: None") + exposed, ""},
		"Service for metrics":    {app("x", "", http) + service("x", "ports: [{name: metrics, port: 8080}]"), onlyMetrics},
		"Service to metrics":     {app("x", "", "ports: [{name: metrics, containerPort: 8080}]") + exposed, onlyMetrics},
		"leader election":        {app("x", "", "args: [--leader-elect], "+http) + exposed, "--leader-elect"},
		"component":              {strings.Replace(app("x", "", http), "{labels: {", "{labels: {app.kubernetes.io/component: worker, ", 1), "the worker"},
		"admission webhook":      {app("x", "", http) + exposed + object("MutatingWebhookConfiguration", "w", "webhooks: [{clientConfig: {service: {name: x}}}]"), "API server"},
		"watches Ingresses":      {account + object("ClusterRole", "r", "rules: [{resources: [ingresses], verbs: [watch]}]"), `rights for "ingresses"`},
		"watches its settings":   {account + object("ClusterRole", "r", "rules: [{resources: [configmaps], verbs: [watch]}]"), ""},

		"database without volume":  {app("x", "", postgres), noVolume},
		"by image":                 {app("x", "", "image: 'registry:5000/bitnami/redis-cluster:7@sha256:00'"), noVolume},
		"by port":                  {app("x", "", "ports: [{containerPort: 27017}]"), noVolume},
		"by the name of its port":  {app("x", "", "ports: [{name: tcp-mysql, containerPort: 13306}]"), noVolume},
		"claim":                    {recreating(mounting(claim, "/pg", postgres)), ""},
		"claim without a port":     {recreating(mounting(claim, "/pg", "image: mcr.microsoft.com/mssql/server:2022")), ""},
		"nfs":                      {recreating(mounting("nfs: {server: a}", "/pg", postgres)), ""},
		"hostPath":                 {recreating(mounting("hostPath: {path: /mnt/pg}", "/pg", postgres)), ""},
		"file share":               {recreating(mounting("csi: {driver: file.csi.azure.com}", "/pg", postgres)), ""},
		"claim template":           {statefulSet(mounting(emptyDir, "/pg", postgres), ""), ""},
		"emptyDir":                 {mounting(emptyDir, "/pg", postgres), noVolume},
		"ephemeral":                {mounting("ephemeral: {}", "/pg", postgres), noVolume},
		"time zone of the node":    {mounting("hostPath: {path: /etc/localtime}", "/tz", postgres), noVolume},
		"secrets store":            {mounting("csi: {driver: secrets-store.csi.k8s.io}", "/s", postgres), noVolume},
		"claim for backups":        {mounting(claim, "/backups", postgres), noVolume},
		"claim that is not used":   {app("x", "volumes: [{name: v, "+claim+"}]", postgres), noVolume},
		"claim beside the data":    {app("x", "volumes: [{name: v, "+claim+"}, {name: e}]", postgres+", volumeMounts: [{name: v, mountPath: /wal}, {name: e, mountPath: /data}]"), noVolume},
		"claims deleted at zero":   {statefulSet(mounting(emptyDir, "/files", http), "persistentVolumeClaimRetentionPolicy: {whenScaled: Delete}"), "whenScaled"},
		"UI of a database":         {app("x", "", "image: mongo-express, "+http), ""},
		"client of a broker":       {app("x", "", "image: example/kafka-gateway, "+http), ""},
		"proxy of a database":      {app("x", "", "image: bitnami/pgbouncer, ports: [{containerPort: 5432}]"), ""},
		"tools of a database":      {app("x", "", http+", image: a}, {name: dump, image: postgres, command: [pg_dump]"), ""},
		"HTTP on a broker's port":  {app("x", "", "ports: [{name: http, containerPort: 9092}]"), ""},
		"database beside a server": {app("x", "", http+", image: a}, {name: db, "+postgres), noVolume},
	} {
		t.Run(name, func(t *testing.T) {
			bundle := c.input + app("front", "", http)
			if strings.Contains(c.input, "kind: Service\n") {
				bundle += service("front", "ports: [{port: 8080}]")
			}
			output, warnings := roundTrip(t, Options{}, bundle)
			if c.reason == "" {
				if warnings != "" || strings.Count(output, keyInjectionRecord) != 2 {
					t.Errorf("want both injected without a warning: %s", warnings)
				}
				return
			}
			line := regexp.MustCompile(`^a.yaml: line 2: \w+ "x" is left out: .*` + c.reason + `.*--only$`)
			if !line.MatchString(warnings) || !strings.HasPrefix(output, c.input) || !strings.Contains(output, keyInjectionRecord) {
				t.Errorf("want only front injected, and one line with %q: %s", c.reason, warnings)
			}
			forced, _ := must(t, Options{Only: []string{"x"}}, bundle)
			// Alone, it is injected unless the harm is evident. weir itself notices if no Service would wake it.
			alone, warnings := must(t, Options{}, c.input)
			isEvident := regexp.MustCompile("would lose its data|work would stop").MatchString(warnings)
			if (alone == c.input) != isEvident || !strings.Contains(warnings, c.reason) {
				t.Errorf("alone: %s\n%s", warnings, alone)
			}
			for how, run := range map[string]struct {
				only  []string
				input string
			}{"in --only": {[]string{"x"}, bundle}, "injected before": {nil, forced}} {
				output, warnings := must(t, Options{Only: run.only}, run.input)
				if annotationsOf(t, output)[keyScaleToZero] != "true" || !regexp.MustCompile(`"x" is injected, but .*`+c.reason).MatchString(warnings) {
					t.Errorf("%s: want it injected with the warning: %s", how, warnings)
				}
			}
		})
	}
}

func TestAllLeftOut(t *testing.T) {
	input := app("x", "", "") + app("y", "", postgres)
	if output, warnings := must(t, Options{}, input); output != input || strings.Count(warnings, "left out") != 2 || !strings.Contains(warnings, "nothing was injected") {
		t.Errorf("%s\n%s", warnings, output)
	}
}

func TestServicesInOtherFiles(t *testing.T) {
	_, warnings := must(t, Options{}, app("x", "", ""), app("y", "", http), service("x", "ports: [{port: 80}]"))
	if !strings.HasPrefix(warnings, `b.yaml: line 2: Deployment "y" is left out`) || strings.Contains(warnings, "\n") {
		t.Error(warnings)
	}
}

func TestDataInThePodIsLeftOut(t *testing.T) {
	prepared := func(path string) string {
		return app("x", "volumes: [{name: v}], initContainers: [{name: i, volumeMounts: [{name: v, mountPath: /v}]}]", http+", volumeMounts: [{name: v, mountPath: "+path+"}]")
	}
	const lost = "is left out: it would lose"
	for input, want := range map[string]string{
		mounting(emptyDir, "/var/lib/boards", http):           lost + ` its data with its pods, because it writes to "/var/lib/boards"`,
		mounting(emptyDir, "/srv/blog", http):                 lost,
		mounting(emptyDir, "/tmp/uploads", http):              lost,
		mounting("emptyDir: {medium: Memory}", "/data", http): lost,
		mounting("ephemeral: {}", "/data", http):              lost,
		mounting("csi: {driver: lvm}", "/data", http):         lost,
		prepared("/data"): lost,
		// A chart may give these to all of its pods.
		withPodAnnotations("weir/zero: 'true'", mounting(emptyDir, "/data", http)):  lost,
		withPodAnnotations("weir/zero: 'false'", mounting(emptyDir, "/data", http)): lost,

		recreating(mounting(claim, "/data", http)):                             "",
		mounting(emptyDir, "/tmp", http):                                       "",
		mounting(emptyDir, "/var/run", http):                                   "",
		mounting(emptyDir, "/var/cache/nginx", http):                           "",
		mounting(emptyDir, "/data/cache/", http):                               "",
		mounting(emptyDir, "/app/.next/cache", http):                           "",
		mounting(emptyDir, "/var/log/shop", http):                              "",
		mounting(emptyDir, "/sockets", http):                                   "",
		mounting(emptyDir, "/dev/shm", http):                                   "",
		mounting(emptyDir, "/opt/bitnami/php/var, subPath: app-tmp-dir", http): "",
		prepared("/opt/bitnami/shop"):                                          "",
		mounting("configMap: {name: a}", "/data", http):                        "",
		mounting("secret: {secretName: a}", "/data", http):                     "",
		mounting("hostPath: {path: /var/run/datadog}", "/agent", http):         "",
		mounting("csi: {driver: secrets-store.csi.k8s.io}", "/mnt", http):      "",
	} {
		output, warnings := roundTrip(t, Options{}, input)
		wantWarning(t, warnings, want)
		if leftOut := output == input; leftOut != (want != "") {
			t.Errorf("left out: %t, for\n%s", leftOut, input)
		}
		if named, _ := must(t, Options{Only: []string{"x"}}, input); named == input {
			t.Errorf("--only does not inject\n%s", input)
		}
	}
}

func TestDatabasesAreBusyWhileConnected(t *testing.T) {
	database := recreating(mounting(claim, "/pg", postgres))
	const proxy = "image: cloud-sql-proxy, ports: [{containerPort: 5432}]"
	for name, c := range map[string]struct {
		input, flag string
		want        any
	}{
		"database":       {database, "", "true"},
		"broker":         {recreating(mounting(claim, "/m", "image: eclipse-mosquitto:2")), "", "true"},
		"its proxy":      {app("x", "", proxy), "", "true"},
		"proxy in a pod": {app("x", "", proxy+"}, {name: web, image: a, "+http), "", nil},
		"web":            {app("x", "", http), "", nil},
		"flag":           {database, "false", "false"},
		"own label":      {strings.Replace(database, "{labels: {", "{labels: {"+keyBusyWhileConnected+": 'false', ", 1), "", nil},
	} {
		output, warnings := roundTrip(t, Options{BusyWhileConnected: c.flag}, c.input)
		if got := annotationsOf(t, output)[keyBusyWhileConnected]; got != c.want || warnings != "" {
			t.Errorf("%s: got %v, want %v; warnings %q", name, got, c.want, warnings)
		}
	}
}

func TestWarnings(t *testing.T) {
	probed := func(pod, probes string) string { return app("x", pod, http+", "+probes) }
	x := in("a", app("x", "", http))
	policy := func(spec string) string { return object("NetworkPolicy", "p", "spec: {"+spec+"}") }
	rule := func(rule string) string { return x + policy("podSelector: {}, ingress: [{"+rule+"}]") }
	expression := func(e string) string { return x + policy("podSelector: {matchExpressions: [{"+e+"}]}") }
	const blocked = `NetworkPolicy "p" keeps weir from its sidecar: allow ingress from weir's pods to the TCP port 9781`
	for name, c := range map[string]struct{ input, want string }{
		"delayed TCP probe":  {probed("", "readinessProbe: {tcpSocket: {port: 80}, initialDelaySeconds: 5}"), "at least 5 s for each wake-up"},
		"delayed exec probe": {probed("", "readinessProbe: {exec: {}, initialDelaySeconds: 30}"), `remove initialDelaySeconds from the readinessProbe of the container "main"`},
		"longest delay":      {probed("", "readinessProbe: {grpc: {}, initialDelaySeconds: 5}, startupProbe: {grpc: {}, initialDelaySeconds: 9}"), "at least 9 s"},
		"short delay":        {probed("", "readinessProbe: {exec: {}, initialDelaySeconds: 1}"), ""},
		"liveness":           {probed("", "livenessProbe: {exec: {}, initialDelaySeconds: 60}"), ""},
		"weir's own probe":   {probed("", "readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 30}"), ""},
		"several successes":  {probed("", "readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 30, successThreshold: 2}"), "at least 30 s"},
		"readiness gate":     {probed("readinessGates: [{}]", "readinessProbe: {httpGet: {port: 80}, initialDelaySeconds: 30}"), "at least 30 s"},
		"Kata":               {app("x", "runtimeClassName: kata-qemu", http), `runtimeClassName "kata-qemu"`},
		"GPU":                {app("x", "runtimeClassName: nvidia", http), ""},

		"deny all":          {x + policy("podSelector: {}, policyTypes: [Ingress]"), blocked},
		"only egress":       {x + policy("podSelector: {}, policyTypes: [Egress]"), ""},
		"egress and more":   {x + policy("podSelector: {}, egress: [{}]"), blocked},
		"other pods":        {x + policy("podSelector: {matchLabels: {app: y}}"), ""},
		"other namespace":   {x + in("b", policy("podSelector: {}")), ""},
		"Calico's kind":     {x + policy("selector: all()") + "apiVersion: projectcalico.org/v3\n", ""},
		"In":                {expression("key: app, operator: In, values: [x]"), blocked},
		"NotIn":             {expression("key: app, operator: NotIn, values: [x]"), ""},
		"NotIn, no label":   {expression("key: tier, operator: NotIn, values: [x]"), blocked},
		"Exists":            {expression("key: tier, operator: Exists"), ""},
		"DoesNotExist":      {expression("key: tier, operator: DoesNotExist"), blocked},
		"other port":        {rule("ports: [{port: 8080}, {port: http}]"), blocked},
		"empty rule":        {rule(""), ""},
		"port":              {rule("ports: [{port: 9781}]"), ""},
		"port for UDP":      {rule("ports: [{port: 9781, protocol: UDP}]"), blocked},
		"all of TCP":        {rule("ports: [{protocol: TCP}]"), ""},
		"named port":        {rule("ports: [{port: weir-observer}]"), ""},
		"range":             {rule("ports: [{port: 9000, endPort: 9781}]"), ""},
		"range below":       {rule("ports: [{port: 9000, endPort: 9780}]"), blocked},
		"second policy":     {rule("ports: [{port: 8080}]") + policy("podSelector: {}, ingress: [{}]"), ""},
		"from other pods":   {rule("from: [{podSelector: {matchLabels: {app: front}}}]"), blocked},
		"from weir":         {rule("from: [{podSelector: {matchLabels: {app.kubernetes.io/instance: weir}}}]"), ""},
		"from a namespace":  {rule("from: [{namespaceSelector: {matchLabels: {team: a}}}]"), ""},
		"sidecar elsewhere": {app("x", "", "ports: [{containerPort: 9781}]") + policy("ingress: [{ports: [{port: 9781}]}]"), "port 9782"},
	} {
		t.Run(name, func(t *testing.T) {
			_, warnings := roundTrip(t, Options{}, c.input)
			wantWarning(t, warnings, c.want)
		})
	}
}

// TestLimitRange: the flags that a warning names end it.
func TestLimitRange(t *testing.T) {
	for _, c := range []struct {
		limits      string
		cpu, memory ResourceAmounts
	}{
		{limits: "type: Container, min: {cpu: 10m, memory: 16Mi}, max: {cpu: 2, memory: 1Gi}, maxLimitRequestRatio: {memory: 8}"},
		{limits: "type: PersistentVolumeClaim, min: {storage: 1Gi}"},
		{limits: "type: Pod, min: {cpu: 50m}, max: {memory: 1Gi}"},
		{"type: Container, min: {cpu: 50m, memory: 32Mi}", ResourceAmounts{"50m", "100m"}, ResourceAmounts{"32Mi", "128Mi"}},
		{"type: Container, min: {memory: 256Mi}", ResourceAmounts{}, ResourceAmounts{"256Mi", "256Mi"}},
		{"type: Container, max: {memory: 100M}", ResourceAmounts{}, ResourceAmounts{"16Mi", "100000000"}},
		{"type: Container, maxLimitRequestRatio: {memory: 3}", ResourceAmounts{}, ResourceAmounts{"43Mi", "128Mi"}},
		{"type: Container, maxLimitRequestRatio: {cpu: 10}", ResourceAmounts{"10m", "100m"}, ResourceAmounts{}},
		{"type: Container, default: {cpu: 500m}, maxLimitRequestRatio: {cpu: 4}", ResourceAmounts{"25m", "100m"}, ResourceAmounts{}},
		{"type: Container, max: {cpu: 1}, maxLimitRequestRatio: {cpu: 20}", ResourceAmounts{"10m", "100m"}, ResourceAmounts{}},
		{"type: Pod, max: {memory: 576Mi}", ResourceAmounts{}, ResourceAmounts{"16Mi", "64Mi"}},
	} {
		input := app("x", "", http+", resources: {requests: {memory: 256Mi}, limits: {memory: 512Mi}}") + object("LimitRange", "l", "spec: {limits: [{"+c.limits+"}]}")
		o, want := Options{CPU: c.cpu, Memory: c.memory}, ""
		for _, r := range sidecarResources {
			if a := o.resourceAmounts(r); a.Limit != "" {
				want += fmt.Sprintf(" --sidecar-%[1]s-request=%s --sidecar-%[1]s-limit=%[3]s", r.name, a.Request, a.Limit)
			}
		}
		output, warnings := roundTrip(t, Options{}, input)
		if _, flags, _ := strings.Cut(warnings, `LimitRange "l" rejects the resources of the sidecar: add`); flags != want || want == "" && warnings != "" {
			t.Errorf("%s: warnings %q, want %q", c.limits, warnings, want)
		}
		for _, manifest := range []string{input, output} {
			if _, warnings := must(t, o, manifest); warnings != "" {
				t.Errorf("%s: with the flags: %s", c.limits, warnings)
			}
		}
	}
	_, warnings := must(t, Options{}, app("x", "", http+", resources: {limits: {memory: 1Gi}}")+object("LimitRange", "l", "spec: {limits: [{type: Pod, max: {memory: 1Gi}}]}"))
	wantWarning(t, warnings, "add room for 24Mi of memory")
}

func guaranteed(cpu, memory string) string {
	return app("x", "", fmt.Sprintf("%s, resources: {limits: {cpu: %s, memory: %s}}", http, cpu, memory))
}

func TestSidecarDoesNotBlindHPA(t *testing.T) {
	for _, size := range [][2]string{{"100m", "128Mi"}, {"200m", "256Mi"}, {"500m", "512Mi"}, {"1", "1Gi"}, {"8", "16Gi"}} {
		output, warnings := roundTrip(t, Options{}, guaranteed(size[0], size[1]))
		d, sidecar := decode(t, output)
		application, own := d.Spec.Template.Spec.Containers[0].Resources.Limits, sidecar.Resources.Requests
		cpu := 100 * application.Cpu().MilliValue() / (application.Cpu().MilliValue() + own.Cpu().MilliValue())
		memory := 100 * (application.Memory().Value() + 12<<20) / (application.Memory().Value() + own.Memory().Value())
		if cpu <= 88 || memory <= 88 || warnings != "" || fmt.Sprint(own) != fmt.Sprint(sidecar.Resources.Limits) {
			t.Errorf("%s: at its limits it shows as %d %% and %d %%, with %v; warnings %q", size, cpu, memory, sidecar.Resources, warnings)
		}
	}
	hpa := func(target, spec string) string {
		return object("HorizontalPodAutoscaler", "h", "spec: {scaleTargetRef: {kind: Deployment, name: "+target+"}, "+spec+"}")
	}
	metric := func(name string, percent int) string {
		return hpa("x", fmt.Sprintf("metrics: [{type: Resource, resource: {name: %s, target: {averageUtilization: %d}}}]", name, percent))
	}
	for name, c := range map[string]struct{ input, want string }{
		"tiny":                {guaranteed("50m", "1Gi"), "an HPA with a target of 80 %"},
		"tiny, lower target":  {guaranteed("50m", "1Gi") + metric("cpu", 50), ""},
		"tiny, one container": {guaranteed("50m", "1Gi") + hpa("x", "metrics: [{type: ContainerResource, containerResource: {name: cpu}}]"), ""},
		"tiny, Burstable":     {app("x", "", http+", resources: {limits: {cpu: 50m}}") + metric("cpu", 80), ""},
		"high target":         {guaranteed("500m", "1Gi") + metric("cpu", 90), `at most 95 % of the cpu that it requests with the sidecar, so the HPA "h"`},
		"autoscaling/v1":      {guaranteed("500m", "1Gi") + hpa("x", "targetCPUUtilizationPercentage: 90"), "ContainerResource"},
		"of another":          {guaranteed("500m", "1Gi") + hpa("y", "targetCPUUtilizationPercentage: 90"), ""},
		"blind before":        {guaranteed("500m", "1Gi") + metric("cpu", 95), ""},
		"memory":              {guaranteed("1", "128Mi") + metric("memory", 85), "--sidecar-memory-request"},
	} {
		t.Run(name, func(t *testing.T) {
			_, warnings := roundTrip(t, Options{}, c.input)
			wantWarning(t, warnings, c.want)
		})
	}
}

func TestResourceFlags(t *testing.T) {
	for _, c := range []struct {
		input       string
		cpu, memory ResourceAmounts
		want        string
	}{
		{"", ResourceAmounts{"50m", "1"}, ResourceAmounts{Request: "32Mi"}, `{"limits":{"cpu":"1","memory":"128Mi"},"requests":{"cpu":"50m","memory":"32Mi"}}`},
		{"", ResourceAmounts{Limit: "5m"}, ResourceAmounts{Request: "1Gi"}, `{"limits":{"cpu":"5m","memory":"1Gi"},"requests":{"cpu":"5m","memory":"1Gi"}}`},
		{guaranteed("4", "4Gi"), ResourceAmounts{Request: "50m"}, ResourceAmounts{Limit: "200Mi"}, `{"limits":{"cpu":"50m","memory":"200Mi"},"requests":{"cpu":"50m","memory":"200Mi"}}`},
	} {
		input, o := cmp.Or(c.input, basic), Options{CPU: c.cpu, Memory: c.memory}
		first, _ := roundTrip(t, o, input)
		plain, _ := must(t, Options{}, input)
		later, _ := must(t, o, plain)
		for _, output := range []string{first, later} {
			_, sidecar := decode(t, output)
			if got, _ := json.Marshal(sidecar.Resources); string(got) != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
		}
	}
}

func TestSidecarAwaitsListenerWithoutProbe(t *testing.T) {
	const probed = http + ", image: a, readinessProbe: {tcpSocket: {port: http}}"
	for containers, want := range map[string]string{http: "/_/ready?await=listener", probed: "/_/ready", probed + "}, {name: b, image: b": "/_/ready?await=listener"} {
		output, _ := must(t, Options{}, app("x", "", containers))
		if _, sidecar := decode(t, output); sidecar.ReadinessProbe.HTTPGet.Path != want {
			t.Errorf("%s: got %s, want %s", containers, sidecar.ReadinessProbe.HTTPGet.Path, want)
		}
	}
}

// TestEarlierInjections: weir 41ffc59 wrote the file, with --zero-after=5m. Do not write it again.
func TestEarlierInjections(t *testing.T) {
	injected := readFile(t, "testdata/earlier.injected.yaml")
	if back, _ := must(t, Options{Remove: true}, injected); back != readFile(t, "testdata/earlier.yaml") {
		t.Errorf("--remove leaves:\n%s", back)
	}
	again, warnings := must(t, Options{}, injected)
	if again != injected {
		t.Errorf("another run changes it to:\n%s", again)
	}
	for _, want := range []string{`"worker" is injected, but the input has no Services`, `"db" is injected, but it would lose`, "add --busy-while-connected", "an HPA"} {
		wantWarning(t, warnings, want)
	}
}
