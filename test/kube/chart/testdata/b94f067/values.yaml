# How many weirs serve. Each takes requests and wakes functions; the one that
# holds the Lease decides on replicas.
# 0 is two, or one with an embedded store.
replicas: 0

# Where asynchronous calls are kept. Without either, /async-function/ answers 503.
store:
  # In weir itself, on a volume of its own. Then there is exactly one weir, as a
  # StatefulSet: two cannot share it. Refused together with replicas over 1.
  embedded: false
  # Queued calls, results and dead letters. weir refuses calls before it is full.
  size: 10Gi
  # storageClass defaults to the cluster's
  storageClass: ""
  # interval: calls survive the end of any process; always: a power cut too.
  sync: interval
  # In NATS servers with JetStream (2.11 or later), for several weirs.
  nats:
    # nats://nats:4222, tls://nats:4222, or several of one cluster with commas
    url: ""
    # on how many servers each call is kept: 1, 3 or 5
    replicas: 1
    user: ""
    # A secret of yours, and which of its keys hold what. Those that are empty
    # are not used.
    secret: ""
    keys: {password: "", credentials: "", ca: "", cert: "", key: ""}

image:
  repository: weir/weir
  # tag defaults to the chart's appVersion
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# namespaces whose functions are served. Empty: the release's own. A list of
# others, or ["*"] for all, makes the Role a ClusterRole. The first is that of
# names without a namespace.
namespaces: []

# Who may use the protected routes (/system/...). The chart makes a secret with
# a random password unless one is given here or a secret of your own is named:
# it must hold the key `password`.
auth:
  user: admin
  password: ""
  existingSecret: ""

# Further settings, by their variables: docs/CONFIG-WEIR.md.
#   env: {WEIR_HOLD_TIMEOUT: 3m, WEIR_LOG_FORMAT: json}
env: {}

service:
  type: ClusterIP
  port: 8080
  annotations: {}

resources:
  requests: {cpu: 100m, memory: 64Mi}
  limits: {memory: 512Mi}

# A weir that stops serves for drainInterval (not with an embedded store: there is
# no other one to go to), then finishes what is under way within shutdownTimeout. The pod's grace period is a little more than both.
drainInterval: 5
shutdownTimeout: 60

podDisruptionBudget:
  enabled: true
  maxUnavailable: 1

# The NetworkPolicy lets everybody reach port 8080, and weirs and those named
# here the metrics port 8082.
networkPolicy:
  enabled: true
  # Peers that may scrape the metrics, as NetworkPolicy spells them. Empty: the
  # release's namespace.
  metricsFrom: []

# A ServiceMonitor for the Prometheus operator, whose CRD must be there.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}

serviceAccount:
  annotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# The weirs are spread over nodes where that can be done.
topologySpread: true
