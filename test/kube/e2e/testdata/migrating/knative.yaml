apiVersion: apps/v1
kind: Deployment
metadata:
  name: greeter
  annotations:
    weir/function: "true"
    weir/gateway-only: "true"
    weir/concurrency: "20"
    weir/max: "10"
    weir/zero: "true"
    weir/zero-after: 60s
spec:
  selector: {matchLabels: {app: greeter}}
  template:
    metadata: {labels: {app: greeter}}
    spec:
      containers:
        - name: greeter
          image: registry.example/greeter:1
          env: [{name: PORT, value: "8080"}]
          ports: [{containerPort: 8080}]
---
apiVersion: v1
kind: Service
metadata:
  name: greeter
spec:
  type: ExternalName
  externalName: weir.default.svc.cluster.local
