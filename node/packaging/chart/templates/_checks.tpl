{{/* Refuses values that would have no effect, or contradict each other. */}}
{{- define "graticule.checks" -}}
{{- $own := include "graticule.withoutNulls" .Values.settings | fromJson -}}
{{- $config := include "graticule.config" . | fromJson -}}
{{- $hasController := include "graticule.hasController" . -}}
{{- if le (int (include "graticule.seconds" $config.drain.deadline)) (int (include "graticule.seconds" $config.drain.delay)) -}}
  {{- fail "drain.deadlineSeconds must be more than drain.delaySeconds" -}}
{{- end -}}
{{- if not (or .Values.documents.configMap $own.documents $own.history (and $hasController .Values.controller.invitation)) -}}
  {{- fail "nodes need documents: set documents.configMap or settings.history.root" -}}
{{- end -}}
{{- range $key, $isSet := dict "name" $own.name "mesh.certificate" ($own.mesh).certificate "mesh.key" ($own.mesh).key -}}
  {{- if $isSet }}{{ fail (printf "settings.%s would be the same in all pods; use fullnameOverride and mesh.secret" $key) }}{{ end -}}
{{- end -}}
{{- if not (hasPrefix "/" (toString $config.data)) }}{{ fail "settings.data is where the volume is mounted; write an absolute path" }}{{ end -}}
{{- if not (hasPrefix "/" (toString $config.ingress.ready_path)) }}{{ fail "the readiness probe needs a path in settings.ingress.ready_path" }}{{ end -}}
{{- if and ($own.mesh).advertise (gt (int (include "graticule.replicas" .)) 1) -}}
  {{- fail "settings.mesh.advertise would be the same in all pods; set replicas to 1, or settings.mesh.dial in the other clusters" -}}
{{- end -}}
{{- range $pair, $hasBoth := dict
  "mesh.seeds and settings.mesh.seeds" (and .Values.mesh.seeds (hasKey ($own.mesh | default dict) "seeds"))
  "archive.url and settings.archive.url" (and (.Values.archive).url ($own.archive).url)
  "admin.tokens and settings.admin.tokens" (and .Values.admin.tokens (hasKey ($own.admin | default dict) "tokens"))
  "tlsSecrets and settings.ingress.certificates" (and .Values.tlsSecrets (ne (toString $config.ingress.certificates) "/etc/graticule/tls"))
  "discovery.namespaces and a watch of all namespaces, which the controller needs," (and .Values.discovery.namespaces $hasController)
-}}
  {{- if $hasBoth }}{{ fail (printf "%s exclude each other; leave one out" $pair) }}{{ end -}}
{{- end -}}
{{- if and (hasKey ($own.discovery | default dict) "kubernetes") (not .Values.discovery.kubernetes) (not ($own.discovery.kubernetes).url) -}}
  {{- fail "settings.discovery.kubernetes needs the pod's token; set discovery.kubernetes, or a url" -}}
{{- end -}}
{{- range concat (list $config.ingress.http $config.ingress.https) ($config.ingress.tcp | default list) ($config.ingress.dns | default list) -}}
  {{- if include "graticule.isLoopback" . -}}
    {{- fail (printf "settings.ingress: neither the Service nor the kubelet can reach %s; listen on 0.0.0.0 or [::]" .) -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.hostNetwork (.Values.hostPort).enabled -}}
  {{- fail "hostNetwork and hostPort exclude each other; with hostNetwork, set ports.http=80 and ports.https=443" -}}
{{- end -}}
{{- if and .Values.defaultTlsSecret (not (has .Values.defaultTlsSecret (.Values.tlsSecrets | default list))) -}}
  {{- fail "defaultTlsSecret must be one of tlsSecrets; add it there" -}}
{{- end -}}
{{- if and $config.ingress.http3 (not $config.ingress.https) -}}
  {{- fail "HTTP/3 needs HTTPS; set tlsSecrets, settings.acme or controller.enabled" -}}
{{- end -}}
{{- if and (.Values.http3).separateService (not (and $config.ingress.http3 (eq .Values.service.type "LoadBalancer"))) -}}
  {{- fail "http3.separateService needs http3.enabled and service.type=LoadBalancer" -}}
{{- end -}}
{{- if and (.Values.http3).serviceAnnotations (not .Values.http3.separateService) -}}
  {{- fail "http3.serviceAnnotations need http3.separateService" -}}
{{- end -}}
{{- range $key := list "region" "endpoint" "credentials" -}}
  {{- if and (get ($.Values.archive | default dict) $key) (not $.Values.archive.url) }}{{ fail (printf "archive.%s needs archive.url" $key) }}{{ end -}}
{{- end -}}
{{- if and (.Values.controller).awaitRestore (or (not $hasController) .Values.controller.invitation) -}}
  {{- fail "only the first cluster with controller.enabled begins a history; leave controller.awaitRestore out here" -}}
{{- end -}}
{{- range .Values.extraEnv -}}
  {{- if regexMatch "^GRATICULE_(NAME|DATA|WORKERS|INGRESS__(HTTPS?|HTTP3|TCP|DNS|LISTENERS.*|READY_PATH)|MESH__(LISTEN|ADVERTISE|CERTIFICATE|KEY)|(ADMIN|METRICS)__LISTEN|DRAIN__DEADLINE|ARCHIVE__URL)$" .name -}}
    {{- fail (printf "extraEnv: the pod must agree with %s; set it below `settings`" .name) -}}
  {{- end -}}
{{- end -}}
{{- range $label, $_ := include "graticule.selector" . | fromYaml -}}
  {{- if hasKey ($.Values.podLabels | default dict) $label }}{{ fail (printf "podLabels: %s selects the pods; leave it out" $label) }}{{ end -}}
{{- end -}}
{{- $listeners := include "graticule.listeners" . | fromJsonArray -}}
{{- $known := dict -}}
{{- range $listeners -}}
  {{- $_ := set $known .name true -}}
  {{- if not (hasPrefix "http" .name) }}{{ $_ := set $known .port true }}{{ end -}}
{{- end -}}
{{- range $key := list "ports" "nodePorts" -}}
  {{- range $listener, $_ := get $.Values.service $key | default dict -}}
    {{- if not (hasKey $known $listener) }}{{ fail (printf "service.%s: the nodes have no listener %s" $key $listener) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range $key := list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" "healthCheckNodePort" -}}
  {{- if and (get $.Values.service $key) (ne $.Values.service.type "LoadBalancer") -}}
    {{- fail (printf "service.%s needs service.type=LoadBalancer" $key) -}}
  {{- end -}}
{{- end -}}
{{- if and .Values.service.nodePorts (eq .Values.service.type "ClusterIP") }}{{ fail "service.nodePorts need another service.type" }}{{ end -}}
{{- if and (.Values.podMonitor).enabled (include "graticule.isLoopback" $config.metrics.listen) -}}
  {{- fail "podMonitor cannot reach settings.metrics.listen" -}}
{{- end -}}
{{- if not (.Values.http3).skipUpgradeCheck }}{{ include "graticule.http3UpgradeCheck" . }}{{ end -}}
{{- if .Values.listeners }}{{ include "graticule.listenerChecks" . }}{{ end -}}
{{- if $hasController }}{{ include "graticule.controllerChecks" . }}{{ end -}}
{{- end -}}

{{/* A client-side patch identifies ports by their numbers alone, so it would apply a change of the UDP port to that of TCP. */}}
{{- define "graticule.http3UpgradeCheck" -}}
{{- $name := include "graticule.name" . -}}
{{- $wanted := dict -}}
{{- range include "graticule.listeners" . | fromJsonArray -}}
  {{- if eq .name "http3" -}}
    {{- $_ := set $wanted "StatefulSet" (int .port) -}}
    {{- if not ($.Values.http3).separateService }}{{ $_ := set $wanted "Service" (int .servicePort) }}{{ end -}}
  {{- end -}}
{{- end -}}
{{- range $kind, $version := dict "Service" "v1" "StatefulSet" "apps/v1" -}}
  {{- with lookup $version $kind $.Release.Namespace $name -}}
    {{- $present := 0 -}}
    {{- range .spec.ports | default (first (dig "template" "spec" "containers" (list dict) .spec)).ports -}}
      {{- if eq (toString .name) "http3" }}{{ $present = int (.port | default .containerPort) }}{{ end -}}
    {{- end -}}
    {{- $isServerSide := false -}}
    {{- range .metadata.managedFields -}}
      {{- if and (eq (toString .manager) "helm") (eq (toString .operation) "Apply") }}{{ $isServerSide = true }}{{ end -}}
    {{- end -}}
    {{- if and (not $isServerSide) (ne $present (int (get $wanted $kind))) -}}
      {{- fail (printf "a client-side upgrade that changes the port of HTTP/3 would break HTTPS in the %s %s; upgrade with --server-side=true (Helm 4) or --force (Helm 3), and with --set http3.skipUpgradeCheck=true" $kind $name) -}}
    {{- end -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "graticule.controllerChecks" -}}
{{- $own := include "graticule.withoutNulls" .Values.settings | fromJson -}}
{{- $config := include "graticule.config" . | fromJson -}}
{{- $controller := include "graticule.withoutNulls" .Values.controller | fromJson -}}
{{- if not (hasKey $controller "className") -}}
  {{- fail "the values of an older chart lack those of the controller; use --reset-then-reuse-values" -}}
{{- end -}}
{{- if eq (toString $controller.isolation) "warn" }}{{ fail "isolation is always enforced; leave controller.isolation out" }}{{ end -}}
{{- range $key, $isSet := dict "admin.certificates" ($own.admin).certificates "admin.signing_key" ($own.admin).signing_key "documents" $own.documents -}}
  {{- if $isSet }}{{ fail (printf "with controller.enabled, the chart provides settings.%s; leave it out" $key) }}{{ end -}}
{{- end -}}
{{- if not (include "graticule.adminPort" .) }}{{ fail "the controller cannot reach settings.admin.listen" }}{{ end -}}
{{- if not (($config.discovery).kubernetes).all_namespaces -}}
  {{- fail "the controller needs discovery.kubernetes, for all namespaces" -}}
{{- end -}}
{{- if $controller.invitation -}}
  {{- if not (or .Values.mesh.seeds ($own.mesh).seeds) }}{{ fail "controller.invitation needs a node of the fleet in mesh.seeds" }}{{ end -}}
  {{- range $key := list "location" "invite" "fleet" "mayClaim" -}}
    {{- if get $controller $key }}{{ fail (printf "set controller.%s in the first cluster, which publishes it" $key) }}{{ end -}}
  {{- end -}}
  {{- if or (ne (toJson $controller.plans) `{"default":{"residency":{"allow":["any"]}}}`) (ne (toJson $controller.backends) `["kubernetes:*"]`) -}}
    {{- fail "set controller.plans and controller.backends in the first cluster, which publishes them" -}}
  {{- end -}}
{{- else -}}
  {{- if not .Values.documents.configMap }}{{ fail "the first cluster needs a name in documents.configMap; the chart creates it" }}{{ end -}}
  {{- if not (get $controller.plans $controller.defaultPlan) -}}
    {{- fail (printf "controller.plans lacks the default plan %s" $controller.defaultPlan) -}}
  {{- end -}}
  {{- range $name, $plan := $controller.plans -}}
    {{- if not $plan.residency }}{{ fail (printf "controller.plans.%s needs `residency`" $name) }}{{ end -}}
    {{- if and $plan (not (and (kindIs "map" $plan.residency) (hasKey $plan.residency "allow"))) -}}
      {{- fail (printf "controller.plans.%s needs `residency.allow`" $name) -}}
    {{- end -}}
    {{- /* At an upgrade, the history may have sets that the values do not. */ -}}
    {{- if and $plan $.Release.IsInstall -}}
      {{- range regexFindAll `"set:[^"]+` (toJson $plan.residency) -1 -}}
        {{- $set := trimPrefix `"set:` . -}}
        {{- if not (hasKey (($controller.fleet).sets | default dict) $set) -}}
          {{- fail (printf "controller.plans.%s names set:%s; list its countries in controller.fleet.sets.%s" $name $set $set) -}}
        {{- end -}}
      {{- end -}}
    {{- end -}}
  {{- end -}}
  {{- if hasKey $controller.invite .Values.region }}{{ fail "controller.invite: each cluster needs a region of its own" }}{{ end -}}
{{- end -}}
{{- end -}}
