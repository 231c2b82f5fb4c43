package e2e

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/ledgertest"
)

// The ordinary day with two instances and three NATS servers also has an update of weir, and a restart of all three servers.
func TestOrdinaryDayWithNATS(t *testing.T) {
	const shutdownTimeout = "shutdownTimeout=300"
	c := requireNode(t)
	r := &release{c: c, namespace: c.namespace(t, "nats-day")}
	r.podLogs = followPodLogs(c, r.namespace)
	r.saveAllLogsOnFailure(t)
	c.k(t, "label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=baseline", "--overwrite")
	store := "store.nats.url=" + r.natsCluster(t)
	r.helm(t, "install", store, shutdownTimeout)
	r.instances(t, 2)
	runOrdinaryDay(t, r, "NATS", func(book *ledgertest.Ledger, records *ledgertest.Dataset) {
		book.Phase("update of weir", func() {
			long := records.Add(ledgertest.Held)
			long.WaitForStart(1)
			r.helm(t, "upgrade", store, shutdownTimeout, "podAnnotations.version=second")
			long.FinishIn(90 * time.Second)
			long.WaitForEnd()
			r.instances(t, 2)
		})
		book.Phase("restart of NATS", func() {
			c.k(t, "-n", r.namespace, "scale", "deployment", "-l", "app=nats", "--replicas=0")
			c.k(t, "-n", r.namespace, "wait", "--for=delete", "pod", "-l", "app=nats", "--timeout", waitTimeout.String())
			time.Sleep(20 * time.Second) // the outage must outlast the leases
			c.k(t, "-n", r.namespace, "scale", "deployment", "-l", "app=nats", "--replicas=1")
			records.Add(20 * time.Second).WaitForEnd()
		})
	})
	for name, text := range r.podLogs.since(nil) {
		if strings.Contains(text, "reason=share") {
			t.Errorf("%s warns of requeued calls", name)
		}
	}
	r.helm(t, "upgrade", store, "shutdownTimeout=1")
	began := time.Now()
	r.instances(t, 2) // which gives up before shutdownTimeout
	measured.add("the stop of an instance without calls, with "+shutdownTimeout, time.Since(began).Round(time.Second).String(), "about drainInterval")

	f := &function{r: r, name: "job", label: "faas_function"}
	_, records := f.submit(t)
	records.Add(5 * time.Second)
	t.Log(f.waitForStatus(t, "names the chart's value", func(s string) bool { return strings.Contains(s, "Raise shutdownTimeout") }))
	records.ExpectEachRanOnce()
}

// natsServer has a server's name, and its routes.
const natsServer = `
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, labels: {app: nats}}
spec:
  selector: {matchLabels: {server: %[1]s}}
  template:
    metadata: {labels: {app: nats, server: %[1]s}}
    spec:
      securityContext: {fsGroup: 1000}
      containers:
        - name: nats
          image: weir/nats:` + imageTag + `
          imagePullPolicy: Never
          args: [--name=%[1]s, --http_port=8222, --jetstream, --store_dir=/data, --cluster_name=nats, "--cluster=nats://0.0.0.0:6222", --no_advertise, "--routes=%[2]s"]
          resources: {requests: {cpu: 20m}}
          readinessProbe: {httpGet: {path: "/healthz?js-server-only=true", port: 8222}, periodSeconds: 2, timeoutSeconds: 5}
          volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: %[1]s}}]
`

// natsCluster starts three NATS servers with volumes, and returns their URL. Each has a Service for its routes, because there is no DNS.
func (r *release) natsCluster(t *testing.T) string {
	t.Helper()
	service := func(name, selector string, port int) string {
		r.c.apply(t, r.namespace, fmt.Sprintf("apiVersion: v1\nkind: Service\nmetadata: {name: %s}\nspec: {selector: {%s}, ports: [{port: %d, targetPort: %d}]}", name, selector, natsPort, port))
		return strings.Replace(r.service(t, name), "http:", "nats:", 1)
	}
	names := []string{"nats-0", "nats-1", "nats-2"}
	var routes []string
	for _, name := range names {
		routes = append(routes, service(name, "server: "+name, 6222))
	}
	for _, name := range names {
		r.volume(t, name)
		r.c.apply(t, r.namespace, fmt.Sprintf(natsServer, name, strings.Join(routes, ",")))
	}
	r.c.k(t, "-n", r.namespace, "wait", "--for=condition=Available", "deployment", "-l", "app=nats", "--timeout", waitTimeout.String())
	return service("nats", "app: nats", 4222)
}
