# Everything that a stack file may say.
version: 1.0
provider:
  name: openfaas
  gateway: http://127.0.0.1:8080
configuration:
  templates:
    - name: golang-http
x-shared:
  environment: &shared
    max_inflight: 10
    write_debug: true
  labels: &labels
    com.openfaas.scale.zero: true

functions:
  first:
    lang: golang-http
    handler: ./first
    image: example.com/first:1.0
    fprocess: ./first --listen ${PORT}
    environment:
      <<: *shared
      mode: http
      max_inflight: 5
      greeting: "costs $5, listens on $PORT or $PORTAL"
    labels:
      <<: *labels
      com.openfaas.scale.max: 4
    annotations:
      weir/target: "2.5"
    secrets: [key]
    limits:
      memory: 128Mi
  second:
    environment:
      fprocess: wc -l
      empty:
    labels: *labels
    namespace: other
    secrets:
      - key
  third:
    url: http://there.example:3000/
    labels:
      weir/metrics-port: "3001"
      weir/max: "none"
  fourth:
    environment: {mode: static, static_path: ., TMPDIR: /nowhere, port: 8080}
  fifth:
    environment: {mode: http, fprocess: ./server, upstream_url: "http://127.0.0.1:3000", healthcheck_interval: 1s, shutdown_timeout: 2s, kill_grace: 3s}
    labels: {weir/max: 20}
