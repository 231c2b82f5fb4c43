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
# Exactly what weir does in every namespace of functions: a Role where that is
# the release's own, else a ClusterRole, bound in each namespace that is listed.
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
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, patch, watch]
  - apiGroups: [autoscaling]
    resources: [horizontalpodautoscalers]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "weir.functions" $ }}
  namespace: {{ . }}
  labels:
    {{- include "weir.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ if include "weir.wide" $ }}ClusterRole{{ else }}Role{{ end }}
  name: {{ include "weir.functions" $ }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.name" $ }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
{{- end }}
---
# What it does in its own.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create, get, update]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch]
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
