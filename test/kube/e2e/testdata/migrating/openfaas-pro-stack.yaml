provider:
  name: openfaas
functions:
  invoice:
    image: registry.example/invoice:1
    labels:
      com.openfaas.scale.type: capacity
      com.openfaas.scale.target: "10"
      com.openfaas.scale.zero: "true"
    environment:
      max_inflight: "10"
