{{- if not .Values.auth.existingSecret }}
{{- $name := include "weir.secret" . }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
type: Opaque
{{- if not (include "weir.generatesPassword" .) }}
{{- $old := lookup "v1" "Secret" .Release.Namespace $name }}
{{- $password := .Values.auth.password | default (((($old).data).password) | default "" | b64dec) | default (randAlphaNum 32) }}
data:
  password: {{ $password | b64enc | quote }}
{{- end }}
{{- end }}
