package main

import (
	"fmt"
	"time"
)

// deployment has probes of /_/ready and /_/health. Its idle time is Knative's default.
const deployment = `---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: %[1]s
  annotations: {weir/function: "true", weir/max: "%[3]d", weir/zero: "true", weir/zero-after: 60s}
spec:
  selector: {matchLabels: {versus: weir-%[1]s}}
  template:
    metadata: {labels: {versus: weir-%[1]s}}
    spec:
      terminationGracePeriodSeconds: %[6]d
      containers:
        - name: app
          image: %[2]q
          command: [/fwatchdog, --, /echo]
          env:
            - {name: max_inflight, value: "%[4]d"}
            - {name: listen_after, value: %[5]s}
%[7]s          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 8081}]
          readinessProbe: {httpGet: {path: /_/ready, port: 8080}, periodSeconds: 2, failureThreshold: 2}
          livenessProbe: {httpGet: {path: /_/health, port: 8080}, periodSeconds: 10, timeoutSeconds: 5}
`

const longTimeouts = `            - {name: exec_timeout, value: 10m}
            - {name: write_timeout, value: 10m}
`

// manifest returns weir's Deployment for a load.
func manifest(function, image string, l load) string {
	grace, timeouts := 60, ""
	for _, c := range l.calls {
		if c.work >= 30*time.Second { // fwatchdog's default timeout
			grace, timeouts = 630, longTimeouts
		}
	}
	return fmt.Sprintf(deployment, function, image, l.maxPods, l.limit, l.start, grace, timeouts)
}
