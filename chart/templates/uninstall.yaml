{{- $commands := list }}
{{- if .Values.services.enabled }}{{ $commands = append $commands "delete-endpointslices" }}{{ end }}
{{- if .Values.uninstall.startFunctions }}{{ $commands = append $commands "start-functions" }}{{ end }}
{{- if $commands }}
{{- /*
After weir is uninstalled, its EndpointSlices would lead callers to addresses that nobody has, and
nothing would start the functions at zero. This Job runs once weir has lost the permission to undo its work.
*/}}
{{- $name := printf "%s-uninstall" (include "weir.name" .) }}
{{- $role := printf "%s-uninstall" (include "weir.functions" .) }}
{{- $kind := ternary "ClusterRole" "Role" (eq (include "weir.wide" .) "true") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "weir.uninstall" . }}
    helm.sh/hook-weight: "-3"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ $role }}
  {{- include "weir.uninstall" . }}
    helm.sh/hook-weight: "-2"
rules:
  {{- if .Values.services.enabled }}
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [delete, list]
  {{- end }}
  {{- if .Values.uninstall.startFunctions }}
  - apiGroups: [apps]
    resources: [deployments, statefulsets]
    verbs: [get, list]
  # Wait for old pods that share a volume with the new ones.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [apps]
    resources: [deployments/scale, statefulsets/scale]
    verbs: [update]
  {{- end }}
{{- /*
Not a RoleBinding in each namespace: Helm gives up if it cannot create one, as in a namespace that was deleted.
*/}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ $role }}
  {{- include "weir.uninstall" . }}
    helm.sh/hook-weight: "-1"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $role }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ .Release.Namespace }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  {{- include "weir.uninstall" . }}
spec:
  backoffLimit: 3
  {{- /* Under a quota, the pod is created only after weir's own has ended. */}}
  activeDeadlineSeconds: {{ add 120 (include "weir.gracePeriod" .) }}
  template:
    {{- /* A label that asks a service mesh for its sidecar would keep the Job from ending. */}}
    {{- $labels := dict }}
    {{- range $key, $value := .Values.podLabels }}
      {{- $isForMesh := or (contains "inject" $key) (eq $key "istio.io/rev") }}
      {{- if or (not $isForMesh) (has (toString $value) (list "false" "disabled")) }}
        {{- $_ := set $labels $key $value }}
      {{- end }}
    {{- end }}
    {{- with $labels }}
    metadata:
      labels: {{ toYaml . | nindent 8 }}
    {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with (.Values.affinity).nodeAffinity }}
      affinity:
        nodeAffinity: {{ toYaml . | nindent 10 }}
      {{- end }}
      securityContext:
        {{- include "weir.podSecurityContext" . | nindent 8 }}
      {{- /*
      With weir's resources, the pod passes every LimitRange and quota that weir's own does. The commands run
      one after the other, because the resources of ordinary containers would add up.
      */}}
      {{- with initial $commands }}
      initContainers:
        {{- range . }}
        {{- include "weir.cleanupContainer" (list $ .) | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        {{- include "weir.cleanupContainer" (list $ (last $commands)) | nindent 8 }}
{{- end }}
