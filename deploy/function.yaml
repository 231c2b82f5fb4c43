# The sample function of make kube-install, which builds its image. For your own, copy the manifest of docs/start/pod.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: hello, annotations: {weir/function: "true", weir/zero: "true"}}
spec:
  selector: {matchLabels: {app: hello}}
  template:
    metadata: {labels: {app: hello}}
    spec:
      terminationGracePeriodSeconds: 60
      # For Pod Security "restricted". If your image's USER is root or a name, add runAsUser: 12000.
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: hello
          image: ghcr.io/weir-run/hello:0.1.0
          ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 8081}]
          securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
          # For callers that come through weir: the pod is ready once its handler has started, also when it is full.
          # If they call the Service directly, use the path /_/ready, which turns them away from a full pod.
          readinessProbe:
            httpGet: {path: /_/health, port: 8080, httpHeaders: [{name: X-Watchdog-Probe, value: started}]}
            periodSeconds: 2
            failureThreshold: 1
---
apiVersion: v1
kind: Service
metadata: {name: hello}
spec:
  selector: {app: hello}
  ports: [{port: 80, targetPort: 8080}]
