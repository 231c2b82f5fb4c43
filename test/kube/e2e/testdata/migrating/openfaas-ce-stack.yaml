provider:
  name: openfaas
functions:
  banner:
    image: ghcr.io/openfaas/figlet:latest
    labels:
      com.openfaas.scale.zero: "true"
      com.openfaas.scale.zero-duration: 5m
