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
