apiVersion: apps/v1
kind: Deployment
metadata:
  name: resize
  annotations:
    weir/function: "true"
    weir/zero: "true"
    weir/zero-after: 5m
spec:
  selector: {matchLabels: {app: resize}}
  template:
    metadata: {labels: {app: resize}}
    spec:
      terminationGracePeriodSeconds: 60
      containers:
        - name: resize
          image: registry.example/resize:2
          env: [{name: max_inflight, value: "10"}]
          ports: [{containerPort: 8080}]
