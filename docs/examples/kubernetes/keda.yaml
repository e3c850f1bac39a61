# Scales the Deployment of app.yaml to one pod for every 20 concurrent requests, and to zero after five minutes without any.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: api
spec:
  scaleTargetRef: { name: api }
  # 0 needs `wait_for_backends` in the pool.
  minReplicaCount: 0
  maxReplicaCount: 20
  # The first request waits for up to this many seconds, and then for the pod.
  pollingInterval: 2
  cooldownPeriod: 300
  # Without this, applying the file in an idle moment removes all pods at once.
  initialCooldownPeriod: 300
  triggers:
    - type: metrics-api
      metadata:
        url: http://graticule-eu-central-admin.shop.svc:9901/v1/demand?tenant=shop
        # Use `expected` to scale 10 to 15 minutes ahead.
        valueLocation: demand
        targetValue: "20"
        authMode: bearer
      authenticationRef: { name: graticule }
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: graticule
spec:
  secretTargetRef:
    - { parameter: token, name: graticule-viewer, key: token }
