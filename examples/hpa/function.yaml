# A function that runs two requests at a time and queues the others.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: slow
  annotations:
    # weir notices the HPA, and scales only to and from zero.
    weir/function: "true"
    weir/zero: "true"
    weir/zero-after: 10s # short, for the example
    weir/service: auto
spec:
  selector: {matchLabels: {app: slow}}
  template:
    metadata: {labels: {app: slow}}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      containers:
        - name: slow
          image: ghcr.io/weir-run/hello:0.1.0
          env:
            - {name: fprocess, value: /slow} # responds after 500 ms
            - {name: max_inflight, value: "2"}
            - {name: max_queue, value: "40"}
            - {name: ready_queue, value: "30"} # not ready while more requests wait
            - {name: suppress_lock, value: "true"} # the file system is read-only
          ports:
            - {name: http, containerPort: 8080}
            - {name: metrics, containerPort: 8081}
          readinessProbe: {httpGet: {path: /_/ready, port: http}, periodSeconds: 2, failureThreshold: 1}
          livenessProbe: {httpGet: {path: /_/health, port: http}, timeoutSeconds: 5}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          securityContext:
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
---
apiVersion: v1
kind: Service
metadata: {name: slow}
spec:
  selector: {app: slow}
  ports: [{port: 80, targetPort: http}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: slow}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: slow}
  minReplicas: 1
  maxReplicas: 3
  metrics:
    - type: Pods
      pods:
        metric: {name: queue_ratio} # waiting requests divided by max_inflight
        target: {type: AverageValue, averageValue: "1"}
