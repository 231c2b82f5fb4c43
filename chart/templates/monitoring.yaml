{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: metrics
      interval: {{ .Values.serviceMonitor.interval }}
{{- end }}
{{- if .Values.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "weir.name" . }}-functions
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.podMonitor.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- with .Values.namespaces }}
  namespaceSelector: {{ if has "*" . }}{any: true}{{ else }}{matchNames: {{ toJson . }}}{{ end }}
  {{- end }}
  {{- with .Values.podMonitor.selector }}
  selector: {{ toJson . }}
  {{- else }}
  {{- if has "*" .Values.namespaces }}{{ fail "set podMonitor.selector: with all namespaces, the PodMonitor would scrape every pod of the cluster" }}{{ end }}
  selector: {matchExpressions: [{key: app.kubernetes.io/name, operator: NotIn, values: [weir]}]}
  {{- end }}
  podMetricsEndpoints:
    - port: metrics
      interval: {{ .Values.podMonitor.interval }}
    # Functions that faas-cli has deployed declare only the port http.
    - port: http
      interval: {{ .Values.podMonitor.interval }}
      relabelings:
        - {sourceLabels: [__meta_kubernetes_pod_labelpresent_faas_function], regex: "true", action: keep}
        - {sourceLabels: [__address__], regex: "(.+):[0-9]+", replacement: "$1:8081", targetLabel: __address__}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{ end }}
spec:
  {{- /* The leader of another installation must not count. */}}
  {{- .Files.Get "monitoring/alerts.yaml" | replace "weir_leading" (printf "weir_leading{namespace=%q}" .Release.Namespace) | nindent 2 }}
{{- end }}
{{- if .Values.grafanaDashboards.enabled }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "weir.name" . }}-dashboards
  labels:
    {{- include "weir.labels" . | nindent 4 }}
    {{- with .Values.grafanaDashboards.labels }}{{ toYaml . | nindent 4 }}{{ end }}
data:
  {{- range $path, $text := .Files.Glob "monitoring/*.json" }}
  weir-{{ base $path }}: {{ toString $text | toJson }}
  {{- end }}
{{- end }}
