apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{ toYaml . | nindent 4 }}
  {{- end }}
---
# The permissions that weir needs in every namespace of functions. For other namespaces
# than the release's it is a ClusterRole, bound in each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if include "weir.wide" . }}ClusterRole{{ else }}Role{{ end }}
metadata:
  name: {{ include "weir.functions" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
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
    resourceNames: [{{ include "weir.claim" . | quote }}]
    verbs: [create, update]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, list, patch]
  {{- if .Values.services.enabled }}
  # Accept connections to the functions' own Services while no pod is ready.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [create, delete, list, update, watch]
  # Recognize load balancers that cannot start a function from zero.
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  {{- end }}
  {{- if .Values.deploy.enabled }}
  # Deploy functions and manage their secrets, for users of faas-cli.
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [create, delete, patch]
  - apiGroups: [""]
    resources: [services]
    verbs: [create, delete, get, patch]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create, delete, get, list, update]
  # Only as a dry run, to find out whether Pod Security admits a function.
  - apiGroups: [""]
    resources: [pods]
    verbs: [create]
  {{- end }}
  {{- if or .Values.deploy.enabled .Values.logs.enabled }}
  # For weir logs and faas-cli logs.
  - apiGroups: [""]
    resources: [pods/log]
    verbs: [get]
  {{- end }}
{{- if has "*" .Values.namespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ include "weir.functions" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ include "weir.functions" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.name" . }}
    namespace: {{ .Release.Namespace }}
{{- else }}
{{- range (default (list .Release.Namespace) .Values.namespaces) }}
{{- $binding := dict "root" $ "namespace" . "name" (include "weir.functions" $) "setting" "WEIR_NAMESPACE" }}
{{- $deleted := include "weir.deletedNamespace" $binding }}
{{- if not $deleted }}
---
{{ include "weir.functionsBinding" $binding }}
{{- else if eq $deleted "back" }}
---
# Helm applies a List after the Leases. If the binding came first, the running weir could create its Lease, and Helm would fail.
apiVersion: v1
kind: List
items:
  - {{- include "weir.functionsBinding" $binding | nindent 4 }}
{{- end }}
{{- end }}
{{- end }}
{{- range .Values.prometheusNamespaces }}
{{- $name := printf "%s-%s-prometheus" $.Release.Namespace (include "weir.name" $) }}
{{- if ne "gone" (include "weir.deletedNamespace" (dict "root" $ "namespace" . "name" $name "setting" "WEIR_PROMETHEUS_NAMESPACES")) }}
---
# Find the addresses of Prometheus, whose scrapes do not keep a function awake.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ quote . }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ quote . }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.name" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
---
# The permissions that weir needs in its own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [{{ .Release.Name | quote }}]
    verbs: [create, get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
  {{- if include "weir.generatesPassword" . }}
  # Store the generated password.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [{{ include "weir.secret" . | quote }}]
    verbs: [get, update]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "weir.name" . }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.name" . }}
    namespace: {{ .Release.Namespace }}
