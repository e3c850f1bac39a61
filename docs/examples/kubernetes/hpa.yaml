# Scales the Deployment of app.yaml to one pod for every 20 concurrent requests. Needs the rule of prometheus-adapter.yaml.
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: api
spec:
  scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: api }
  minReplicas: 1
  maxReplicas: 20
  metrics:
    - type: External
      external:
        metric:
          # Use graticule_pool_expected_demand to scale 10 to 15 minutes ahead.
          name: graticule_pool_demand
          selector:
            matchLabels: { tenant: shop, pool: default }
        target: { type: AverageValue, averageValue: "20" }
