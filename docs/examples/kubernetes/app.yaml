# A backend that loses no request in a rolling update.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: api
spec:
  replicas: 2
  selector:
    matchLabels: { app: api }
  template:
    metadata:
      labels: { app: api }
    spec:
      containers:
        - name: api
          image: nginxinc/nginx-unprivileged:stable
          ports:
            - { name: web, containerPort: 8080 }
          readinessProbe:
            httpGet: { path: /, port: web }
            periodSeconds: 1
          # Kubernetes stops a pod and withdraws its endpoint at the same time. This action needs Kubernetes 1.30.
          lifecycle:
            preStop:
              sleep: { seconds: 5 }
          securityContext:
            runAsNonRoot: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
            seccompProfile: { type: RuntimeDefault }
---
apiVersion: v1
kind: Service
metadata:
  name: api
spec:
  selector: { app: api }
  ports:
    - { name: http, port: 80, targetPort: web }
