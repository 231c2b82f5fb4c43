{{- if and (eq (toString .Values.store.sync) "always") (or .Values.store.nats.url (.Values.env).WEIR_NATS_URL) -}}
{{- fail "store.sync=always with an external NATS: weir cannot make these servers write each call to disk; set sync_interval: always in their jetstream configuration, and remove store.sync" -}}
{{- end -}}
apiVersion: apps/v1
kind: {{ if .Values.store.embedded }}StatefulSet{{ else }}Deployment{{ end }}
metadata:
  name: {{ include "weir.name" . }}
  labels:
    {{- include "weir.labels" . | nindent 4 }}
spec:
  replicas: {{ include "weir.replicas" . }}
  selector:
    matchLabels:
      {{- include "weir.selector" . | nindent 6 }}
  {{- if .Values.store.embedded }}
  serviceName: {{ include "weir.name" . }}-metrics
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.store.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources: {requests: {storage: {{ .Values.store.size }}}}
  {{- else }}
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 1
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "weir.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        # Restarts weir if the password changes.
        checksum/auth: {{ toJson .Values.auth | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "weir.name" . }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ include "weir.gracePeriod" . }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- include "weir.podSecurityContext" . | nindent 8 }}
      containers:
        - name: weir
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: http, containerPort: 8080}
            - {name: metrics, containerPort: 8082}
          env:
            - {name: WEIR_PROVIDER, value: kubernetes}
            - {name: WEIR_RELEASE, value: {{ .Release.Name | quote }}}
            - name: WEIR_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            {{- if .Values.dashboard.enabled }}
            - {name: WEIR_DASHBOARD_LISTEN, value: "{{ if not .Values.dashboard.service }}127.0.0.1{{ end }}:8083"}
            {{- end }}
            {{- if .Values.deploy.enabled }}
            - {name: WEIR_IMAGE_PULL_POLICY, value: {{ .Values.deploy.imagePullPolicy }}}
            {{- end }}
            {{- if .Values.services.enabled }}
            - {name: WEIR_SERVICES, value: {{ if .Values.services.all }}all{{ else }}annotated{{ end }}}
            {{- end }}
            {{- with and (not (hasKey .Values.env "WEIR_PROMETHEUS_NAMESPACES")) .Values.prometheusNamespaces }}
            - {name: WEIR_PROMETHEUS_NAMESPACES, value: {{ join "," . | quote }}}
            {{- end }}
            {{- with .Values.namespaces }}
            - {name: WEIR_NAMESPACE, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: WEIR_DRAIN_INTERVAL, value: "{{ if .Values.store.embedded }}0{{ else }}{{ .Values.drainInterval }}{{ end }}s"}
            - {name: WEIR_SHUTDOWN_TIMEOUT, value: "{{ .Values.shutdownTimeout }}s"}
            - {name: WEIR_BASIC_AUTH_USER, value: {{ .Values.auth.user | quote }}}
            - {name: WEIR_BASIC_AUTH_PASSWORD_FILE, value: /etc/weir/auth/password}
            {{- if and (include "weir.generatesPassword" .) (not (hasKey .Values.env "WEIR_BASIC_AUTH_SECRET")) }}
            - {name: WEIR_BASIC_AUTH_SECRET, value: {{ include "weir.secret" . | quote }}}
            {{- end }}
            {{- $name := include "weir.name" . }}
            {{- $port := int .Values.service.port }}
            - name: WEIR_HOSTS # no function is reachable by these, and callbacks to them are calls of functions
              value: {{ $hosts := .Values.hosts }}{{ range list "" (printf ".%s" .Release.Namespace) (printf ".%s.svc" .Release.Namespace) (printf ".%s.svc.cluster.local" .Release.Namespace) }}{{ $hosts = concat $hosts (list (printf "%s%s:%d" $name . $port) (printf "%s-metrics%s:8080" $name .)) }}{{ end }}{{ join "," $hosts | quote }}
            {{- if .Values.store.embedded }}
            - {name: WEIR_DATA_DIR, value: /var/lib/weir}
            - {name: WEIR_NATS_SYNC, value: {{ .Values.store.sync | default "always" | quote }}}
            {{- end }}
            {{- with .Values.store.nats }}
            {{- if .url }}
            - {name: WEIR_NATS_URL, value: {{ .url | quote }}}
            - {name: WEIR_NATS_REPLICAS, value: {{ .replicas | default "" | quote }}}
            {{- with .user }}
            - {name: WEIR_NATS_USER, value: {{ . | quote }}}
            {{- end }}
            {{- range $what, $key := .keys }}
            {{- if $key }}
            - {name: WEIR_NATS_{{ if eq $what "password" }}PASSWORD_FILE{{ else }}{{ upper $what }}{{ end }}, value: {{ printf "/etc/weir/nats/%s" $key | quote }}}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- end }}
            {{- range $name, $value := .Values.env }}
            {{- /* a number of a values file is a float, which would be 2e+06 */}}
            - {name: {{ $name }}, value: {{ if kindIs "float64" $value }}{{ toJson $value | quote }}{{ else }}{{ $value | quote }}{{ end }}}
            {{- end }}
          volumeMounts:
            - {name: auth, mountPath: /etc/weir/auth, readOnly: true}
            {{- if .Values.store.embedded }}
            - {name: data, mountPath: /var/lib/weir}
            {{- end }}
            {{- if .Values.store.nats.secret }}
            - {name: nats, mountPath: /etc/weir/nats, readOnly: true}
            {{- end }}
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toYaml .Values.resources | nindent 12 }}
      volumes:
        - name: auth
          secret:
            secretName: {{ include "weir.secret" . }}
        {{- with .Values.store.nats.secret }}
        - name: nats
          secret:
            secretName: {{ . }}
        {{- end }}
      {{- /* Before 1.31, only this constraint can leave out the old pods of a rollout. With a second one for zones, nodes without a zone would be exempt from both. */}}
      {{- if and .Values.topologySpread (semverCompare "<1.31.0-0" .Capabilities.KubeVersion.Version) }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels:
              {{- include "weir.selector" . | nindent 14 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "weir.affinity" . | fromYaml }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
