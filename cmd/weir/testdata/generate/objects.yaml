---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/managed-by: weir
    faas_function: figlet
  name: figlet
spec:
  selector:
    matchLabels:
      faas_function: figlet
  template:
    metadata:
      labels:
        app.kubernetes.io/managed-by: weir
        faas_function: figlet
    spec:
      automountServiceAccountToken: false
      containers:
      - env:
        - name: OPENFAAS_NAME
          value: figlet
        - name: fprocess
          value: figlet -w 80
        - name: OPENFAAS_NAMESPACE
          valueFrom:
            fieldRef:
              apiVersion: v1
              fieldPath: metadata.namespace
        - name: WEIR_GATEWAY_URL
          value: http://weir:8080
        image: ghcr.io/openfaas/figlet:latest
        imagePullPolicy: Always
        livenessProbe:
          httpGet:
            path: /_/health
            port: http
          periodSeconds: 10
          timeoutSeconds: 5
        name: figlet
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 1
          httpGet:
            httpHeaders:
            - name: X-Watchdog-Probe
              value: started
            path: /_/health
            port: http
          periodSeconds: 2
          timeoutSeconds: 5
        resources: {}
        securityContext:
          allowPrivilegeEscalation: false
      enableServiceLinks: false
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 60
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/managed-by: weir
    faas_function: figlet
  name: figlet
spec:
  ports:
  - name: http
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    faas_function: figlet
---
apiVersion: apps/v1
kind: Deployment
metadata:
  annotations:
    com.openfaas.ready.http.path: /_/ready
    weir/zero: "true"
  labels:
    app.kubernetes.io/managed-by: weir
    com.openfaas.scale.min: "1"
    faas_function: resize
    team: media
  name: resize
  namespace: images
spec:
  selector:
    matchLabels:
      faas_function: resize
  template:
    metadata:
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: weir-tmp
        com.openfaas.ready.http.path: /_/ready
      labels:
        app.kubernetes.io/managed-by: weir
        com.openfaas.scale.min: "1"
        faas_function: resize
        team: media
    spec:
      automountServiceAccountToken: false
      containers:
      - env:
        - name: OPENFAAS_NAME
          value: resize
        - name: OPENFAAS_NAMESPACE
          value: images
        - name: WATCHDOG_DISK_SIZE
          value: 1Gi
        - name: debug
          value: "true"
        - name: format
          value: webp
        - name: fprocess
          value: node index.js
        - name: quality
          value: "90"
        - name: write_timeout
          value: 2m
        - name: WEIR_GATEWAY_URL
          value: http://weir:8080
        image: example.test/resize:0.3
        imagePullPolicy: Always
        livenessProbe:
          httpGet:
            path: /_/health
            port: http
          periodSeconds: 10
          timeoutSeconds: 5
        name: resize
        ports:
        - containerPort: 8080
          name: http
          protocol: TCP
        readinessProbe:
          failureThreshold: 1
          httpGet:
            path: /_/ready
            port: http
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          limits:
            cpu: 500m
            memory: 128Mi
          requests:
            cpu: 100m
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
        volumeMounts:
        - mountPath: /tmp
          name: weir-tmp
        - mountPath: /var/openfaas/secrets
          name: weir-secrets
          readOnly: true
      enableServiceLinks: false
      nodeSelector:
        kubernetes.io/arch: amd64
      securityContext:
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 240
      volumes:
      - emptyDir:
          sizeLimit: 1Gi
        name: weir-tmp
      - name: weir-secrets
        projected:
          sources:
          - secret:
              name: database
          - secret:
              name: storage-key
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/managed-by: weir
    faas_function: resize
  name: resize
  namespace: images
spec:
  ports:
  - name: http
    port: 8080
    protocol: TCP
    targetPort: http
  selector:
    faas_function: resize
