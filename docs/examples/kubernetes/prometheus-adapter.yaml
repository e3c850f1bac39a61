# Values for the chart of prometheus-adapter. Its Prometheus must scrape the nodes of this region, and no others.
prometheus:
  url: http://prometheus.monitoring.svc
  port: 9090
rules:
  external:
    - seriesQuery: graticule_pool_demand
      resources: { namespaced: false }
      metricsQuery: sum by (tenant, pool) (<<.Series>>{<<.LabelMatchers>>})
    - seriesQuery: graticule_pool_expected_demand
      resources: { namespaced: false }
      metricsQuery: sum by (tenant, pool) (<<.Series>>{<<.LabelMatchers>>})
