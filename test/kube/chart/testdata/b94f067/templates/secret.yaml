{{- if not .Values.auth.existingSecret }}
{{- $name := include "weir.secret" . }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $password := .Values.auth.password | default (((($old).data).password) | default "" | b64dec) | default (randAlphaNum 32) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
type: Opaque
data:
  password: {{ $password | b64enc | quote }}
{{- end }}
