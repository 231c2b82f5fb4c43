apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{ toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if eq .Values.service.type "LoadBalancer" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy | default "Local" }}
  {{- else if and (eq .Values.service.type "NodePort") .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: http, port: {{ .Values.service.port }}, targetPort: http}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-metrics
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: metrics, port: 8082, targetPort: metrics}
{{- if and .Values.dashboard.enabled .Values.dashboard.service }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "weir.name" . }}-dashboard
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "weir.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 8083}
{{- end }}
