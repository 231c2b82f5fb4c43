apiVersion: openfaas.com/v1
kind: Function
metadata:
  name: invoice
  namespace: openfaas-fn
spec:
  name: invoice
  image: registry.example/invoice:1
  labels:
    com.openfaas.scale.type: capacity
    com.openfaas.scale.target: "10"
    com.openfaas.scale.zero: "true"
  environment:
    max_inflight: "10"
