apiVersion: http.keda.sh/v1beta1
kind: InterceptorRoute
metadata:
  name: catalog
spec:
  target: {service: catalog, port: 8080}
  rules:
    - hosts: [catalog.example.com]
  scalingMetric:
    concurrency: {targetValue: 20}
---
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: catalog
spec:
  scaleTargetRef: {name: catalog}
  minReplicaCount: 0
  maxReplicaCount: 10
  cooldownPeriod: 300
  triggers:
    - type: external-push
      metadata:
        scalerAddress: keda-add-ons-http-external-scaler.keda:9090
        interceptorRoute: catalog
