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
        # A changed password restarts the weirs.
        checksum/auth: {{ toJson .Values.auth | sha256sum }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "weir.name" . }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drainInterval .Values.shutdownTimeout 10 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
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
            {{- with .Values.namespaces }}
            - {name: WEIR_NAMESPACE, value: {{ join "," . | quote }}}
            {{- end }}
            - {name: WEIR_DRAIN_INTERVAL, value: "{{ if .Values.store.embedded }}0{{ else }}{{ .Values.drainInterval }}{{ end }}s"}
            - {name: WEIR_SHUTDOWN_TIMEOUT, value: "{{ .Values.shutdownTimeout }}s"}
            - {name: WEIR_BASIC_AUTH_USER, value: {{ .Values.auth.user | quote }}}
            - {name: WEIR_BASIC_AUTH_PASSWORD_FILE, value: /etc/weir/auth/password}
            {{- $name := include "weir.name" . }}
            {{- $port := int .Values.service.port }}
            - name: WEIR_HOSTS # a callback to the Service is a call of the function
              value: {{ $hosts := list }}{{ range list "" (printf ".%s" .Release.Namespace) (printf ".%s.svc" .Release.Namespace) (printf ".%s.svc.cluster.local" .Release.Namespace) }}{{ $hosts = append $hosts (printf "%s%s:%d" $name . $port) }}{{ end }}{{ join "," $hosts | quote }}
            {{- if .Values.store.embedded }}
            - {name: WEIR_DATA_DIR, value: /var/lib/weir}
            - {name: WEIR_NATS_SYNC, value: {{ .Values.store.sync | quote }}}
            {{- end }}
            {{- with .Values.store.nats }}
            {{- if .url }}
            - {name: WEIR_NATS_URL, value: {{ .url | quote }}}
            - {name: WEIR_NATS_REPLICAS, value: {{ .replicas | quote }}}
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
            {{- with ((.Values.resources).limits).memory }}
            # The collector keeps below the limit instead of meeting it.
            - {name: GOMEMLIMIT, valueFrom: {resourceFieldRef: {resource: limits.memory}}}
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
      {{- if .Values.topologySpread }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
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
      {{- with .Values.affinity }}
      affinity: {{ toYaml . | nindent 8 }}
      {{- end }}
