# Anchors whose aliases must not change.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: block
  annotations: &notes # shared with the pods
    text: |
      one

      two
spec:
  selector: {matchLabels: {app: block}}
  template:
    metadata:
      annotations: *notes
    spec:
      containers:
      - &app
        name: app
        image: shop
        ports: [{containerPort: 8080}]
      initContainers:
      - <<: *app
        name: init
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: flow
  annotations: &notes {a: b}
spec:
  selector: {matchLabels: {app: flow}}
  template:
    metadata: {annotations: *notes}
    spec:
      containers:
      - {name: app, image: shop, ports: [{containerPort: 8080}]}
---
# Aliases whose anchors must not change.
x-container: &app {name: app, image: shop, ports: [{containerPort: 8080}]}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: aliases
  labels: &labels {a: b}
  annotations: *labels # the same
spec:
  selector: {matchLabels: {app: aliases}}
  template:
    spec:
      containers:
      - *app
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
  spec:
    selector: {matchLabels: {app: shop}}
    template: &pods
      spec:
        containers:
        - {name: app, image: shop, ports: [{containerPort: 8080}]}
- apiVersion: apps/v1
  kind: Deployment
  metadata:
    name: second
    annotations: *notes
  spec:
    replicas: 3
    selector: {matchLabels: {app: shop}}
    template: *pods
