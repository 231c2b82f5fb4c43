{{- /* A rule without peers would admit everybody, also in a namespace that denies all. */}}
{{- if and .Values.networkPolicy.enabled .Values.networkPolicy.servicesFrom (not .Values.networkPolicy.from) }}
{{- fail "networkPolicy.servicesFrom needs networkPolicy.from: a policy closes all of weir's ports, so also name the clients of port 8080" }}
{{- end }}
{{- if and .Values.networkPolicy.enabled .Values.networkPolicy.from }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: http}]
      from: {{- toYaml .Values.networkPolicy.from | nindent 8 }}
    {{- if and .Values.dashboard.enabled .Values.dashboard.service }}
    - ports: [{port: 8083}]
      from: {{- toYaml .Values.networkPolicy.from | nindent 8 }}
    {{- end }}
    {{- if .Values.services.enabled }}
    # the functions' own Services
    - ports: [{port: 10000, endPort: 29999}]
      from: {{- or .Values.networkPolicy.servicesFrom .Values.networkPolicy.from | toYaml | nindent 8 }}
    {{- end }}
    - ports: [{port: metrics}]
      from:
        - podSelector:
            matchLabels:
              {{- include "weir.selector" . | nindent 14 }}
        {{- with .Values.networkPolicy.metricsFrom }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
