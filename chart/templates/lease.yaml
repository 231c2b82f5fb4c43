{{- /* weir writes these and would create them itself. As part of the release they are deleted with it. */}}
{{- define "weir.lease" }}
{{- $old := lookup "coordination.k8s.io/v1" "Lease" .namespace .name }}
{{- $wanted := eq .root.Release.Name (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $old) }}
{{- if not $old }}
{{- $binding := dict "root" .root "namespace" .namespace "name" (include "weir.functions" .root) "setting" "WEIR_NAMESPACE" }}
{{- $wanted = ne "gone" (include "weir.deletedNamespace" $binding) }}
{{- end }}
{{- if $wanted }}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: {{ .name }}
  namespace: {{ .namespace }}
  labels:
    {{- include "weir.labels" .root | nindent 4 }}
    {{- with .component }}
    app.kubernetes.io/component: {{ . }}
    {{- end }}
{{- end }}
{{- end }}
{{- $ := . }}
{{- /* for the election of the leader */}}
{{- template "weir.lease" dict "root" $ "namespace" .Release.Namespace "name" .Release.Name }}
{{- /* to detect other weirs that are configured for the same namespace */}}
{{- if has "*" .Values.namespaces }}
{{- template "weir.lease" dict "root" $ "namespace" .Release.Namespace "name" (include "weir.claim" .) "component" "all-functions" }}
{{- else }}
{{- range (default (list .Release.Namespace) .Values.namespaces | uniq) }}
{{- template "weir.lease" dict "root" $ "namespace" . "name" (include "weir.claim" $) "component" "functions" }}
{{- end }}
{{- end }}
