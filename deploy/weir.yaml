# weir without Helm: gateway and autoscaler for the functions of one namespace, here
# called weir. Generated from chart/ by `make deploy`.
#
#   kubectl create namespace weir
#   kubectl -n weir create secret generic weir-auth --from-literal=password="$(head -c 24 /dev/urandom | base64)"
#   kubectl -n weir apply -f deploy/weir.yaml
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: weir
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
---
# The permissions that weir needs in every namespace of functions. For other namespaces
# than the release's it is a ClusterRole, bound in each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weir-functions
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get, list, watch]
  - apiGroups: [apps]
    resources: [deployments/scale, statefulsets/scale]
    verbs: [update]
  # While a new version does not start, give the replicas to the old one.
  - apiGroups: [apps]
    resources: [replicasets/scale]
    verbs: [update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  # Find the owner and the port of each pod.
  - apiGroups: [apps]
    resources: [replicasets]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # The deletion cost of busy pods is an annotation. pods/status accepts it, but no change of the spec.
  - apiGroups: [""]
    resources: [pods/status]
    verbs: [patch]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list, watch]
  # Detect other installations of weir in the same namespace.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [list, watch]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: ["functions.weir.weir"]
    verbs: [create, update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list, patch]
---
# The permissions that weir needs in its own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: ["weir"]
    verbs: [create, get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weir-functions
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weir-functions
subjects:
  - kind: ServiceAccount
    name: weir
    namespace: weir
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weir
subjects:
  - kind: ServiceAccount
    name: weir
    namespace: weir
---
apiVersion: v1
kind: Service
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: weir-metrics
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  selector:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
  ports:
    - {name: metrics, port: 8082, targetPort: metrics}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: weir
      app.kubernetes.io/instance: weir
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weir
        app.kubernetes.io/instance: weir
        app.kubernetes.io/version: "0.1.0"
      annotations:
        # Restarts weir if the password changes.
        checksum/auth: 4370e7fe9627ee36b698650c61283e379aeb98c209c556ff833169761a920d63
    spec:
      serviceAccountName: weir
      enableServiceLinks: false
      terminationGracePeriodSeconds: 75
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: weir
          image: "ghcr.io/weir-run/weir:0.1.0"
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: http, containerPort: 8080}
            - {name: metrics, containerPort: 8082}
          env:
            - {name: WEIR_PROVIDER, value: kubernetes}
            - {name: WEIR_RELEASE, value: "weir"}
            - name: WEIR_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: WEIR_DASHBOARD_LISTEN, value: "127.0.0.1:8083"}
            - {name: WEIR_DRAIN_INTERVAL, value: "5s"}
            - {name: WEIR_SHUTDOWN_TIMEOUT, value: "60s"}
            - {name: WEIR_BASIC_AUTH_USER, value: "admin"}
            - {name: WEIR_BASIC_AUTH_PASSWORD_FILE, value: /etc/weir/auth/password}
            - name: WEIR_HOSTS # no function is reachable by these, and callbacks to them are calls of functions
              value: "weir:8080,weir-metrics:8080,weir.weir:8080,weir-metrics.weir:8080,weir.weir.svc:8080,weir-metrics.weir.svc:8080,weir.weir.svc.cluster.local:8080,weir-metrics.weir.svc.cluster.local:8080"
          volumeMounts:
            - {name: auth, mountPath: /etc/weir/auth, readOnly: true}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: 
            limits:
              memory: 512Mi
            requests:
              cpu: 100m
              memory: 64Mi
      volumes:
        - name: auth
          secret:
            secretName: weir-auth
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: weir
              app.kubernetes.io/instance: weir
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: weir
                  app.kubernetes.io/name: weir
              topologyKey: kubernetes.io/hostname
            weight: 100
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/instance: weir
                  app.kubernetes.io/name: weir
              topologyKey: topology.kubernetes.io/zone
            weight: 100
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: weir
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: functions.weir.weir
  namespace: weir
  labels:
    app.kubernetes.io/name: weir
    app.kubernetes.io/instance: weir
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/component: functions
