apiVersion: apps/v1
kind: Deployment
metadata:
  name: NAME
spec:
  selector:
    matchLabels: {app: NAME}
  template:
    metadata:
      labels: {app: NAME}
    spec:
      containers:
        - name: greeter
          image: weir/greeter:e2e
          ports:
            - {name: smtp, containerPort: 2525}
          readinessProbe:
            tcpSocket: {port: smtp}
            periodSeconds: 3
---
apiVersion: v1
kind: Service
metadata:
  name: NAME
spec:
  selector: {app: NAME}
  ports:
    - {name: smtp, port: 2525}
