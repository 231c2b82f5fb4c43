{{- include "weir.completeValues" . -}}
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
        {{- include "weir.podSecurityContext" . | nindent 8 }}
      containers:
        {{- range $commands }}
        - name: {{ . }}
          image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}"
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: [{{ . }}]
          env:
            - {name: WEIR_PROVIDER, value: kubernetes}
            {{- with $.Values.namespaces }}
            - {name: WEIR_NAMESPACE, value: {{ join "," . | quote }}}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          {{- /* A quota on limits.cpu, for which weir has got its own limit, would refuse this pod without one. */}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 128Mi{{ if (($.Values.resources).limits).cpu }}, cpu: 100m{{ end }}}}
        {{- end }}
{{- end }}
