{{- define "weir.name" -}}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" .Release.Name) -}}
{{- fail (printf "release name %q: expected a letter, then letters, digits and '-', because a Service has this name" .Release.Name) -}}
{{- end -}}
{{- if contains "weir" .Release.Name -}}
{{- .Release.Name | trunc 50 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-weir" (.Release.Name | trunc 45 | trimSuffix "-") -}}
{{- end -}}
{{- end -}}

{{- define "weir.selector" -}}
app.kubernetes.io/name: weir
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{/* the value affinity, and for topologySpread the wish that the instances share neither a node nor a zone */}}
{{- define "weir.affinity" -}}
{{- $affinity := deepCopy (.Values.affinity | default dict) -}}
{{- if .Values.topologySpread -}}
{{- $anti := $affinity.podAntiAffinity | default dict -}}
{{- $preferred := $anti.preferredDuringSchedulingIgnoredDuringExecution | default list -}}
{{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" -}}
{{- $term := dict "topologyKey" . "labelSelector" (dict "matchLabels" (include "weir.selector" $ | fromYaml)) -}}
{{- if semverCompare ">=1.31.0-0" $.Capabilities.KubeVersion.Version -}}
{{- $_ := set $term "matchLabelKeys" (list "pod-template-hash") -}}
{{- end -}}
{{- $preferred = append $preferred (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- end -}}
{{- $_ := set $affinity "podAntiAffinity" (set $anti "preferredDuringSchedulingIgnoredDuringExecution" $preferred) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}

{{- define "weir.labels" -}}
{{ include "weir.selector" . }}
app.kubernetes.io/version: {{ include "weir.labelValue" .Chart.AppVersion }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ include "weir.labelValue" (printf "%s-%s" .Chart.Name .Chart.Version) }}
{{- end -}}

{{/* a version as the value of a label; Flux appends a plus sign and a digest to that of the chart */}}
{{- define "weir.labelValue" -}}
{{- . | replace "+" "_" | trunc 63 | trimAll "-_." | quote -}}
{{- end -}}

{{/*
The security context of a pod, whose user is that of the image, or the one that OpenShift assigns.
OpenShift also assigns the group that may write to the volume.
*/}}
{{- define "weir.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") -}}
{{- if and .Values.store.embedded (not (.Capabilities.APIVersions.Has "security.openshift.io/v1")) -}}
{{- $_ := set $context "fsGroup" 65532 -}}
{{- end -}}
{{- range $name, $value := .Values.podSecurityContext }}{{ $_ := set $context $name $value }}{{ end -}}
{{- toYaml $context -}}
{{- end -}}

{{- define "weir.secret" -}}
{{- .Values.auth.existingSecret | default (printf "%s-auth" (include "weir.name" .)) -}}
{{- end -}}

{{/*
true if weir has to generate the password, because the chart is rendered without a cluster, as by
Argo CD: it cannot find the password of the last rendering then. With a cluster, even an empty list
of Secrets is an object.
*/}}
{{- define "weir.generatesPassword" -}}
{{- if not (or .Values.auth.existingSecret .Values.auth.password) -}}
{{- if not (lookup "v1" "Secret" .Release.Namespace (include "weir.secret" .)) -}}
{{- if not (lookup "v1" "Secret" .Release.Namespace "") -}}true{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* true if weir serves functions of other namespaces than the release's */}}
{{- define "weir.wide" -}}
{{- $wide := false -}}
{{- range .Values.namespaces -}}
{{- if ne . $.Release.Namespace -}}{{- $wide = true -}}{{- end -}}
{{- end -}}
{{- if $wide -}}true{{- end -}}
{{- end -}}

{{/* the name of the role for functions; that of a ClusterRole must be unique in the cluster */}}
{{- define "weir.functions" -}}
{{- if include "weir.wide" . -}}
{{- printf "%s-%s-functions" .Release.Namespace (include "weir.name" .) -}}
{{- else -}}
{{- printf "%s-functions" (include "weir.name" .) -}}
{{- end -}}
{{- end -}}

{{/* the Lease in each namespace of functions that says which installation of weir serves it */}}
{{- define "weir.claim" -}}
{{- printf "functions.%s.%s" .Release.Namespace .Release.Name -}}
{{- end -}}

{{/* true if .namespace is not the release's, and the installed weir lists it in the variable .setting */}}
{{- define "weir.wasListed" -}}
{{- $release := .root.Release -}}
{{- if and $release.IsUpgrade (ne .namespace $release.Namespace) -}}
  {{- $kind := "Deployment" -}}
  {{- if .root.Values.store.embedded }}{{ $kind = "StatefulSet" }}{{ end -}}
  {{- $installed := lookup "apps/v1" $kind $release.Namespace (include "weir.name" .root) -}}
  {{- range dig "spec" "template" "spec" "containers" list $installed -}}
    {{- range .env -}}
      {{- if and (eq .name $.setting) (has $.namespace (splitList "," (default "" .value))) }}true{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/*
"gone" or "back" if the RoleBinding .name was deleted with its namespace. The other arguments are those of
weir.wasListed. Helm gives up if it cannot create an object, so an upgrade leaves the binding out while its namespace is gone.
That of a namespace that is new in the list stays: the name may be a typo, or a parent chart may be about
to create it. The namespace is read last, because not everybody who upgrades may do that.
*/}}
{{- define "weir.deletedNamespace" -}}
{{- if .root.Release.IsUpgrade -}}
  {{- if not (lookup "rbac.authorization.k8s.io/v1" "RoleBinding" .namespace .name) -}}
    {{- if include "weir.wasListed" . -}}
      {{- if eq "Active" (dig "status" "phase" "" (lookup "v1" "Namespace" "" .namespace)) }}back{{ else }}gone{{ end -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{/* the RoleBinding that lets weir serve the functions in .namespace */}}
{{- define "weir.functionsBinding" -}}
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ include "weir.functions" .root }}
  namespace: {{ .namespace }}
  labels:
    {{- include "weir.labels" .root | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ if include "weir.wide" .root }}ClusterRole{{ else }}Role{{ end }}
  name: {{ include "weir.functions" .root }}
subjects:
  - kind: ServiceAccount
    name: {{ include "weir.name" .root }}
    namespace: {{ .root.Release.Namespace }}
{{- end -}}

{{/* the number of instances of weir */}}
{{- define "weir.replicas" -}}
{{- if .Values.store.embedded -}}
{{- if gt (int .Values.replicas) 1 -}}
{{- fail (printf "replicas=%d with store.embedded: two instances of weir cannot share a volume; set replicas to 1, or store.embedded to false and store.nats.url to a NATS server" (int .Values.replicas)) -}}
{{- end -}}
{{- if .Values.store.nats.url -}}
{{- fail "store.embedded and store.nats.url: set only one of them" -}}
{{- end -}}
1
{{- else -}}
{{- int .Values.replicas | default 2 -}}
{{- end -}}
{{- end -}}

{{/* labels and annotations of the objects that are only needed during an uninstallation */}}
{{- define "weir.uninstall" }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-delete
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* the seconds that weir's pod may take to stop */}}
{{- define "weir.gracePeriod" -}}
{{ add .Values.drainInterval .Values.shutdownTimeout (ternary 40 10 .Values.services.enabled) }}
{{- end -}}

{{/* a container of the Job in uninstall.yaml, for a list of the chart's context and a command of weir */}}
{{- define "weir.cleanupContainer" -}}
{{- $command := last . -}}
{{- with first . -}}
- name: {{ $command }}
  image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  args: [{{ $command }}]
  env:
    - {name: WEIR_PROVIDER, value: kubernetes}
    {{- with .Values.namespaces }}
    - {name: WEIR_NAMESPACE, value: {{ join "," . | quote }}}
    {{- end }}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}
  resources: {{ toYaml .Values.resources | nindent 4 }}
{{- end -}}
{{- end -}}
