# Without the controller, docs/guides/kubernetes.md explains how to create the Secret and the ConfigMaps that these values name.

# Required. The region in fleet.toml and in the nodes' certificates.
region: ""
# Replaces RELEASE-REGION as the name of all objects. Nodes are named like their pods, NAME-0 and up, uniquely in the fleet.
fullnameOverride: ""
# By default 2, or 3 with the controller, so that the history has three voters.
replicas: null
# Threads for requests. Each has a UDP port after mesh.port.
workers: 2

image:
  # The chart of a release names its image here. Otherwise, build one from the Dockerfile of the repository.
  repository: graticule
  # By default, the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# Serves Ingresses and the Gateway API. A Job creates the keys, Secrets and ConfigMaps that are missing, and begins a history.
controller:
  enabled: false
  replicas: 2
  # `country`, `latitude`, `longitude` and `labels` of the region. Without them, it is in no country.
  location: {}
  # The name of the mesh, when the Job creates it.
  mesh: graticule

  # The name of the IngressClass and the GatewayClass.
  className: graticule
  # Must differ between releases in one cluster.
  controllerName: graticule.example/controller
  ingressClass: true
  # Whether Ingresses without a class are served.
  defaultIngressClass: false
  # true or false; `auto` creates it if the cluster has the Gateway API.
  gatewayClass: auto
  # The addresses in statuses; by default those of the Service.
  publishAddresses: []
  # An upgrade from 0.5.0 stops if the new controller would refuse a route that is served. This lets it go on.
  skipUpgradeCheck: false

  # true gives Ingresses the defaults of ingress-nginx, such as HSTS and a limit of 1 MiB for uploads. A map does so with
  # the data of its ConfigMap, such as {proxy-body-size: 50m}.
  nginxDefaults: null
  # For pools whose Ingress or route does not set them, such as {idle_timeout: 1s}; see docs/reference/controller.md.
  poolDefaults: {}
  # Whether metrics and the access log name the namespace, the Ingress or route, and the Service.
  requestLabels: false

  # Plans with the keys of docs/reference/plans.md. The label `graticule.example/plan` of a namespace selects one.
  plans:
    default:
      residency:
        allow: [any]
  defaultPlan: default
  # What routes may lead to. ExternalName Services and external authorizers need their hosts here.
  backends: ["kubernetes:*"]
  allowExternalNames: false
  # How long a host stays with its namespace after its last rule, and keeps its certificate without a Secret; 10m by default.
  hostRetention: ""
  # Whether rules without a host apply to all hosts with the same plan, and not only to unknown ones.
  allowAnyHost: false
  # More of the signer's `may_claim`, such as `public-suffixes` for `*.test`.
  mayClaim: []
  # More of fleet.toml, such as {sets: {EU: [DE, FR]}}. Keys that you leave out later stay published.
  fleet: {}

  # In the first cluster: the other regions, each with the keys of `location`. The Job writes an invitation for each, for a
  # release with the same name and up to 10 pods, unless you add its `name` (RELEASE-REGION) or `replicas`.
  invite: {}
  # In another cluster: the Secret with its `invitation`. It also needs mesh.seeds.
  invitation: ""
  # After the loss of all volumes: no Job begins a history; the setup Job waits for `graticule snapshot restore`.
  awaitRestore: false

  # These apply to the Jobs too.
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  # For `graticule-controller run`.
  extraArgs: []
  extraEnv: []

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
  # The Service NAME-seed, whose address outlasts the pods, for `seeds` of other clusters.
  seedService:
    # NodePort or LoadBalancer. By default, there is a NodePort with controller.invite, and otherwise no such Service.
    type: ""
    annotations: {}

# Also serve on the pods' machines, at the ports of the Service, such as 80 and 443. Needs the Pod Security level `privileged`.
hostPort:
  enabled: false
# Use the addresses of the machines, if other clusters cannot reach those of pods. Needs the Pod Security level `privileged`.
hostNetwork: false
# Whether the first address of a pod is IPv6.
ipv6: false

# The ports in the pod. With hostNetwork, `http` and `https` may be 80 and 443.
ports:
  http: 8080
  https: 8443
  admin: 9901
  metrics: 9902

# Secrets of the type kubernetes.io/tls with server certificates. These, settings.acme or the controller turn on HTTPS.
tlsSecrets: []
# The one of tlsSecrets for all hosts without a certificate. Otherwise, with the controller, these get a self-signed one.
defaultTlsSecret: ""

# HTTP/3 on the UDP port of HTTPS. Clients are told service.httpsPort, or settings.ingress.redirect_port if that is set.
http3:
  # Needs HTTPS, and a load balancer that forwards UDP without PROXY headers and keeps the addresses of clients.
  enabled: false
  # For load balancers that cannot mix protocols: the UDP port gets the Service NAME-http3, which must get the same address.
  separateService: false
  # The annotations of that Service, instead of service.annotations.
  serviceAnnotations: {}
  # Permits a change of the UDP port in a release that Helm has applied client-side. Add --server-side=true, or --force in Helm 3.
  skipUpgradeCheck: false

service:
  type: LoadBalancer
  # `Cluster` hides the addresses of clients, which residency rules, IP lists and rate limits need.
  externalTrafficPolicy: Local
  httpPort: 80
  httpsPort: 443
  # Each listener in settings.ingress.tcp has its own port, and each in settings.ingress.dns has 53. Map others here: {"5432": 15432}.
  ports: {}
  # By `http`, `https`, `http3`, or the port of another listener in the pod. In one Service, `http3` defaults to `https`.
  nodePorts: {}
  annotations: {}
  labels: {}
  # These are copied to the Service if they are set.
  loadBalancerClass: ""
  loadBalancerIP: ""
  loadBalancerSourceRanges: []
  allocateLoadBalancerNodePorts: null
  healthCheckNodePort: 0
  clusterIP: ""
  externalIPs: []
  ipFamilyPolicy: ""
  ipFamilies: []
  internalTrafficPolicy: ""
  trafficDistribution: ""
  sessionAffinity: ""

# Further listeners by name, each with its own Service NAME-LISTENER. A route of one is reachable through no other.
listeners: {}
#  internal:
#    # Required. The ports in the pod. The Service has service.httpPort and service.httpsPort.
#    ports: { http: 8081, https: 8444 }
#    # The other keys of `service`, of which it inherits none. The default type is ClusterIP.
#    service: { type: LoadBalancer, annotations: { networking.gke.io/load-balancer-type: Internal } }
#    # With the controller: its IngressClass and GatewayClass, by default CLASS-LISTENER. With "", the chart creates none.
#    className: graticule-internal
#    publishAddresses: []

# With true, a cordon takes pods out of the Service, and an upgrade waits until it is lifted.
unreadyWhileCordoned: false

# Needs the Prometheus operator.
podMonitor:
  enabled: false
  # Those by which your Prometheus selects monitors and rules.
  labels: {}
  interval: ""
  relabelings: []
  metricRelabelings: []
  # A PrometheusRule that fires 30 days before a certificate of the mesh expires; later if it lives less than 90 days.
  certificateAlert: true
  # With the controller, also alerts about it, and about a lost history.
  controllerAlerts: true

discovery:
  # With false, pods get no token and no permission.
  kubernetes: true
  # The namespaces whose Services can be backends; by default, that of the release.
  namespaces: []
  # One watch and a ClusterRole, instead of a watch and a Role for each namespace. The controller turns this on.
  allNamespaces: false

admin:
  # Tables with the keys that `graticule token` prints. Without any, only commands in the container can use the admin API.
  tokens: []

drain:
  # How long a terminating pod still accepts connections: longer than the load balancer takes to notice. AWS's needs 20 s.
  delaySeconds: 30
  deadlineSeconds: 55

# The engine of the web application firewall, as a sidecar; see docs/guides/waf.md.
waf:
  # Needs Kubernetes 1.29, and an image with the engine: a release's tag VERSION-waf, or a build with `--build-arg WAF=true`.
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

# More of node.toml, such as {log: {format: json}}. These settings take precedence over those of the chart, and ports
# and probes follow them. Helm refuses those that cannot. A null removes your key, so its default applies again.
settings: {}

persistence:
  # Unless `settings` limits them, the call log and the usage records take at most a quarter each.
  size: 1Gi
  # By default, the cluster's default class.
  storageClass: ""

# The region's archive in object storage; see docs/guides/archive.md. Its other keys go into settings.archive.
archive:
  # s3://BUCKET/PREFIX, or a directory of extraVolumeMounts that all pods share.
  url: ""
  # The bucket's region, and the URL of a service other than AWS.
  region: ""
  endpoint: ""
  # The Secret whose key `secret` encrypts the archive. The chart never creates it, because you must keep a copy elsewhere.
  secret: graticule-archive
  # Whether that Secret also has the key `credentials`. Otherwise, nodes use the role of the pod or the machine.
  credentials: false

# The account of the nodes.
serviceAccount:
  # Such as eks.amazonaws.com/role-arn.
  annotations: {}

podDisruptionBudget:
  maxUnavailable: 1

# There is no CPU limit, because peers suspect a node that is throttled for about 200 ms.
# Unless you set a request or limit for memory, the request is 256Mi more than the cache and the workers' buffers may take: 768Mi.
# With a limit, the node lowers its default sizes to fit.
resources:
  requests:
    cpu: 500m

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
# By default, pods prefer different machines.
topologySpreadConstraints: []
priorityClassName: ""
# For what `settings` name, such as secret headers, keys of model providers, a token for Consul or a geo database.
extraVolumes: []
extraVolumeMounts: []
extraEnv: []
