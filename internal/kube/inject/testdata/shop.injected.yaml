# The shop.
---
# Source: shop/templates/service.yaml
apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 80}]

--- # the application
apiVersion: apps/v1
kind: Deployment
metadata:
    name: 'shop'   # größer
    annotations:
        weir/function: "true"
        weir/zero: "true"
        weir/service: "auto"
        weir/min: "2"
        weir/max: "2"
        inject.weir/added: '{"sidecar":true,"preStop":{"web":5},"annotations":{"weir/function":"true","weir/max":"2","weir/min":"2","weir/service":"auto","weir/zero":"true"}}'
spec:
    replicas: 2
    selector:
        matchLabels: &labels
            app: shop
    template:
        metadata:
            labels: *labels
        spec:
            enableServiceLinks: no
            containers:
            -   name: web
                image: "nginx:1.27"

                ports:
                - containerPort: 80
                args:
                - |
                  echo one

                  # not a comment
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
            # the end of the containers
            volumes:
            - name: keys
              secret: {secretName: keys, defaultMode: 0644}
...
---
---
apiVersion: example.com/v1
kind: Deployment
metadata: {name: other}
spec: {id: 123456789012345678901234567890}
