{{/*
helm upgrade --reuse-values replaces this chart's values.yaml with the values of the installed
release, which lack everything that was added since. weir.completeValues adds those to .Values from
added-values.yaml, because templates cannot read values.yaml. Every template calls it first.

A value that is present is never changed, even if it is false, 0 or empty, and a map such as labels
is one value. Values of the first release are missing only if the user has removed them with null,
so they stay missing.
*/}}
{{- define "weir.completeValues" -}}
  {{- include "weir.removeNulls" .Values -}}
  {{- $missing := dict -}}
  {{- $defaults := .Files.Get "added-values.yaml" | fromYaml -}}
  {{- range $path := keys $defaults -}}
    {{- $group := $.Values -}}
    {{- range initial (splitList "." $path) -}}
      {{- if not (hasKey $group .) }}{{ $_ := set $group . dict }}{{ end -}}
      {{- $group = get $group . -}}
    {{- end -}}
    {{- if not (hasKey $group (last (splitList "." $path))) }}{{ $_ := set $missing $path $group }}{{ end -}}
  {{- end -}}

  {{- /* Only the first release lacks any of these, and nobody sets all of them by hand. */ -}}
  {{- if pick $missing "dashboard.service" "deploy.imagePullPolicy" "podMonitor.labels" "prometheusRule.labels" "services.all" -}}
    {{- include "weir.replaceFirstImage" .Values.image -}}
  {{- else -}}
    {{- /* The release had these, so the user has removed them. */ -}}
    {{- $missing = omit $missing "dashboard.enabled" "grafanaDashboards.labels" "podMonitor.interval" -}}
  {{- end -}}

  {{- range $path, $group := $missing -}}
    {{- $_ := set $group (last (splitList "." $path)) (get $defaults $path) -}}
  {{- end -}}
{{- end -}}

{{/*
Helm removes a null together with its default. In the next upgrade with --reuse-values there is no
default, and the null stays.
*/}}
{{- define "weir.removeNulls" -}}
  {{- range $name, $value := . -}}
    {{- if kindIs "invalid" $value -}}
      {{- $_ := unset $ $name -}}
    {{- else if kindIs "map" $value -}}
      {{- include "weir.removeNulls" $value -}}
    {{- end -}}
  {{- end -}}
{{- end -}}

{{/*
The default image of the first release is a name on Docker Hub that the project does not own. With a
tag of the user's, or if it is never pulled, it is the user's own build.
*/}}
{{- define "weir.replaceFirstImage" -}}
  {{- if and (eq .repository "weir/weir") (not .tag) (ne .pullPolicy "Never") -}}
    {{- $_ := set . "repository" "ghcr.io/weir-run/weir" -}}
  {{- end -}}
{{- end -}}
