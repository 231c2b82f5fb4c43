{{- include "weir.completeValues" . -}}
{{- if .Values.services.enabled }}
{{- /*
After weir is uninstalled, its EndpointSlices would lead callers to addresses that nobody has. This Job
deletes them once weir has lost the permission to write new ones.
*/}}
{{- $name := printf "%s-uninstall" (include "weir.name" .) }}
{{- $role := printf "%s-uninstall" (include "weir.functions" .) }}
{{- $kind := ternary "ClusterRole" "Role" (eq (include "weir.wide" .) "true") }}
{{- $all := has "*" .Values.namespaces }}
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
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [delete, list]
{{- range ($all | ternary (list "") (default (list .Release.Namespace) .Values.namespaces)) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $all }}ClusterRoleBinding{{ else }}RoleBinding{{ end }}
metadata:
  name: {{ $role }}
  {{- with . }}
  namespace: {{ . }}
  {{- end }}
  {{- include "weir.uninstall" $ }}
    helm.sh/hook-weight: "-1"
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ $role }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ $.Release.Namespace }}
{{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  {{- include "weir.uninstall" . }}
spec:
  backoffLimit: 3
  activeDeadlineSeconds: 120
  template:
    spec:
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: weir
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [delete-endpointslices]
          env:
            - {name: WEIR_PROVIDER, value: kubernetes}
            {{- with .Values.namespaces }}
            - {name: WEIR_NAMESPACE, value: {{ join "," . | quote }}}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi}}
{{- end }}
