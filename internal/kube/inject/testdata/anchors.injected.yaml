# Anchors whose aliases must not change.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: block
  annotations:
    <<: &notes # shared with the pods
      text: |
        one

        two
    weir/function: "true"
    weir/zero: "true"
    weir/service: "auto"
    inject.weir/added: '{"sidecar":true,"preStop":{"app":5},"annotations":{"weir/function":"true","weir/service":"auto","weir/zero":"true"}}'
spec:
  selector: {matchLabels: {app: block}}
  template:
    metadata:
      annotations: *notes
    spec:
      containers:
      - <<: &app
          name: app
          image: shop
          ports: [{containerPort: 8080}]
        lifecycle:
          preStop:
            sleep:
              seconds: 5
      - name: weir-observer
        image: ghcr.io/weir-run/fwatchdog:0.1.0
        args:
        - observe
        ports:
        - name: weir-observer
          containerPort: 9781
        readinessProbe:
          httpGet:
            path: "/_/ready?await=listener"
            port: 9781
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 1
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
          limits:
            memory: 128Mi
        securityContext:
          runAsNonRoot: true
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
          seccompProfile:
            type: RuntimeDefault
      initContainers:
      - <<: *app
        name: init
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flow
  annotations: {<<: &notes {a: b}, weir/function: "true", weir/zero: "true", weir/service: "auto", inject.weir/added: '{"sidecar":true,"preStop":{"app":5},"annotations":{"weir/function":"true","weir/service":"auto","weir/zero":"true"}}'}
spec:
  selector: {matchLabels: {app: flow}}
  template:
    metadata: {annotations: *notes}
    spec:
      containers:
      - {name: app, image: shop, ports: [{containerPort: 8080}], lifecycle: {preStop: {sleep: {seconds: 5}}}}
      - name: weir-observer
        image: ghcr.io/weir-run/fwatchdog:0.1.0
        args:
        - observe
        ports:
        - name: weir-observer
          containerPort: 9781
        readinessProbe:
          httpGet:
            path: "/_/ready?await=listener"
            port: 9781
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 1
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
          limits:
            memory: 128Mi
        securityContext:
          runAsNonRoot: true
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
          seccompProfile:
            type: RuntimeDefault
---
# Aliases whose anchors must not change.
x-container: &app {name: app, image: shop, ports: [{containerPort: 8080}]}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: aliases
  labels: &labels {a: b}
  annotations: {<<: *labels, weir/function: "true", weir/zero: "true", weir/service: "auto", inject.weir/added: '{"sidecar":true,"preStop":{"app":5},"annotations":{"weir/function":"true","weir/service":"auto","weir/zero":"true"}}'} # the same
spec:
  selector: {matchLabels: {app: aliases}}
  template:
    spec:
      containers:
      - {<<: *app, lifecycle: {preStop: {sleep: {seconds: 5}}}}
      - name: weir-observer
        image: ghcr.io/weir-run/fwatchdog:0.1.0
        args:
        - observe
        ports:
        - name: weir-observer
          containerPort: 9781
        readinessProbe:
          httpGet:
            path: "/_/ready?await=listener"
            port: 9781
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 1
        resources:
          requests:
            cpu: 10m
            memory: 16Mi
          limits:
            memory: 128Mi
        securityContext:
          runAsNonRoot: true
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop:
            - ALL
          seccompProfile:
            type: RuntimeDefault
---
# An anchor and its alias that change in different ways.
apiVersion: v1
kind: List
items:
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: first
    annotations: &notes
      a: b
      weir/function: "true"
      weir/zero: "true"
      weir/service: "auto"
      inject.weir/added: '{"sidecar":true,"preStop":{"app":5},"annotations":{"weir/function":"true","weir/service":"auto","weir/zero":"true"}}'
  spec:
    selector: {matchLabels: {app: shop}}
    template: &pods
      spec:
        containers:
        - {name: app, image: shop, ports: [{containerPort: 8080}], lifecycle: {preStop: {sleep: {seconds: 5}}}}
        - name: weir-observer
          image: ghcr.io/weir-run/fwatchdog:0.1.0
          args:
          - observe
          ports:
          - name: weir-observer
            containerPort: 9781
          readinessProbe:
            httpGet:
              path: "/_/ready?await=listener"
              port: 9781
            periodSeconds: 2
            timeoutSeconds: 10
            failureThreshold: 1
          resources:
            requests:
              cpu: 10m
              memory: 16Mi
            limits:
              memory: 128Mi
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop:
              - ALL
            seccompProfile:
              type: RuntimeDefault
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: second
    annotations: {<<: *notes, weir/min: "3", inject.weir/added: '{"sidecar":true,"preStop":{"app":5},"annotations":{"weir/function":"true","weir/min":"3","weir/service":"auto","weir/zero":"true"}}'}
  spec:
    replicas: 3
    selector: {matchLabels: {app: shop}}
    template: *pods
