apiVersion: apps/v1
kind: Deployment
metadata:
  name: catalog
  annotations:
    weir/function: "true"
    weir/gateway-only: "true"
    weir/target: "20"
    weir/max: "10"
    weir/zero: "true"
    weir/zero-after: 300s
spec:
  selector: {matchLabels: {app: catalog}}
  template:
    metadata: {labels: {app: catalog}}
    spec:
      containers:
        - name: catalog
          image: registry.example/catalog:1
          ports: [{containerPort: 8080}]
