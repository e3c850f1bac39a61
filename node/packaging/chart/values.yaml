# docs/guides/kubernetes.md explains how to create the Secret and the ConfigMaps that these values name.

# Required. The region in fleet.toml and in the nodes' certificates.
region: ""
# Replaces RELEASE-REGION as the name of all objects. Nodes are named like their pods, NAME-0 and up, uniquely in the fleet.
fullnameOverride: ""
replicas: 2
# Threads for requests. Each has a UDP port after mesh.port.
workers: 2

image:
  # Build it from the Dockerfile of the repository.
  repository: graticule
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

documents:
  # The ConfigMap with fleet.toml. With "", nodes have no files, and copy the history from their seeds.
  configMap: graticule-fleet
  # The ConfigMap of each subdirectory, such as `plans`.
  directories:
    tenants: graticule-tenants

mesh:
  # The Secret with ca.pem, and with POD.pem and POD.key for every pod.
  secret: graticule-mesh
  port: 7400
  # HOST:PORT of nodes in other clusters. The pods of a release find each other.
  seeds: []

# Use the addresses of the machines, if other clusters cannot reach those of pods. Needs the Pod Security level `privileged`.
hostNetwork: false
# Whether the first address of a pod is IPv6.
ipv6: false

# The ports in the pod.
ports:
  http: 8080
  https: 8443
  admin: 9901
  metrics: 9902

# Secrets of the type kubernetes.io/tls with server certificates. These or settings.acme turn on HTTPS.
tlsSecrets: []

service:
  type: LoadBalancer
  # `Cluster` hides the addresses of clients, which residency rules, IP lists and rate limits need.
  externalTrafficPolicy: Local
  httpPort: 80
  httpsPort: 443
  annotations: {}

discovery:
  # With false, pods get no token and no permission.
  kubernetes: true
  # The namespaces whose Services can be backends; by default, that of the release.
  namespaces: []
  # One watch and a ClusterRole, instead of a watch and a Role for each namespace.
  allNamespaces: false

admin:
  # `name`, `role` and `sha256`, as `graticule token` prints them. Without any, the admin API listens on loopback only.
  tokens: []

drain:
  # How long a terminating pod still accepts connections: longer than the load balancer takes to notice.
  delaySeconds: 15
  deadlineSeconds: 40

# The engine of the web application firewall, as a sidecar; see docs/guides/waf.md.
waf:
  # Needs Kubernetes 1.29, and an image that was built with `--build-arg WAF=true`.
  enabled: false
  # Requests that are inspected at once. Each needs a core meanwhile.
  workers: 2
  # On loopback.
  port: 8480
  # The directory of the Core Rule Set in the image.
  rules: /usr/share/modsecurity-crs
  # A ConfigMap with your own rules, which a pod reads when it starts.
  ownRulesConfigMap: ""
  resources:
    requests:
      cpu: 500m
      memory: 128Mi

# More of node.toml, such as {log: {format: json}}. These settings take precedence over those of the chart.
settings: {}

persistence:
  size: 1Gi
  # By default, the cluster's default class.
  storageClass: ""

podDisruptionBudget:
  maxUnavailable: 1

# There is no CPU limit, because peers suspect a node that is throttled for about 200 ms.
resources:
  requests:
    cpu: 500m
    memory: 256Mi

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# For what `settings` name, such as secret headers, keys of model providers, a token for Consul or a geo database.
extraVolumes: []
extraVolumeMounts: []
extraEnv: []
