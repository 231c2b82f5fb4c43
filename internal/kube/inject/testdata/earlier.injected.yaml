apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  annotations: {weir/function: "true", weir/zero: "true", weir/service: "auto", weir/min: "2", weir/zero-after: "5m", inject.weir/added: '{"sidecar":true,"preStop":{"shop":5},"annotations":{"weir/function":"true","weir/min":"2","weir/service":"auto","weir/zero":"true","weir/zero-after":"5m"},"replaced":{"annotations":"{}"}}'}
spec:
  replicas: 2
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
      - name: shop
        image: example/shop:1
        ports: [{containerPort: 8080}]
        resources: {limits: {cpu: 500m, memory: 512Mi}}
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
            path: /_/ready
            port: 9781
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 1
        resources:
          requests:
            cpu: 100m
            memory: 128Mi
          limits:
            cpu: 100m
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
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  annotations:
    weir/function: "true"
    weir/zero: "true"
    weir/service: "auto"
    weir/max: "1"
    weir/zero-after: "5m"
    inject.weir/added: '{"sidecar":true,"preStop":{"worker":5},"annotations":{"weir/function":"true","weir/max":"1","weir/service":"auto","weir/zero":"true","weir/zero-after":"5m"}}'
spec:
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      containers:
      - name: worker
        image: example/worker:1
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
            path: /_/ready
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  annotations:
    weir/function: "true"
    weir/zero: "true"
    weir/service: "auto"
    weir/max: "1"
    weir/zero-after: "5m"
    inject.weir/added: '{"sidecar":true,"preStop":{"db":5},"annotations":{"weir/function":"true","weir/max":"1","weir/service":"auto","weir/zero":"true","weir/zero-after":"5m"}}'
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      containers:
      - name: db
        image: postgres:17
        ports: [{containerPort: 5432}]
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
            path: /_/ready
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
# A Kustomize patch.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  annotations:
    weir/function: "true"
    weir/zero: "true"
    weir/service: "auto"
    weir/max: "1"
    weir/zero-after: "5m"
    inject.weir/added: '{"sidecar":true,"preStop":{"shop":5},"annotations":{"weir/function":"true","weir/max":"1","weir/service":"auto","weir/zero":"true","weir/zero-after":"5m"}}'
spec:
  template:
    spec:
      containers:
      - name: shop
        env: [{name: STAGE, value: test}]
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
            path: /_/ready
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
