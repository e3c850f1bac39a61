{{- $listeners := include "graticule.listeners" . | fromJsonArray -}}
{{- $nodePorts := deepCopy (.Values.service.nodePorts | default dict) -}}
{{- $main := dict "suffix" "" "service" .Values.service "annotations" .Values.service.annotations "listeners" $listeners -}}
{{- $public := list $main -}}
{{- if (.Values.http3).separateService -}}
  {{- range $listeners -}}
    {{- if eq .name "http3" -}}
      {{- $_ := set $main "listeners" (without $listeners .) -}}
      {{- /* No two Services can have the same cluster address or node port. */ -}}
      {{- $service := omit $.Values.service "clusterIP" "healthCheckNodePort" -}}
      {{- $public = append $public (dict "suffix" "-http3" "service" $service "annotations" $.Values.http3.serviceAnnotations "listeners" (list .)) -}}
    {{- end -}}
  {{- end -}}
{{- else -}}
  {{- /* Clients are told one port for both protocols. */ -}}
  {{- $_ := set $nodePorts "http3" ($nodePorts.http3 | default $nodePorts.https) -}}
{{- end -}}
{{- $named := list -}}
{{- range include "graticule.namedListeners" . | fromJsonArray -}}
  {{- $named = append $named (dict "suffix" (print "-" .name) "service" .service "annotations" .service.annotations "listeners" .ports "nodePorts" (.service.nodePorts | default dict)) -}}
{{- end -}}
{{- range concat $public $named }}
{{- $service := .service }}
{{- $nodePorts := dig "nodePorts" $nodePorts . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" $ }}{{ .suffix }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- merge (deepCopy ($service.labels | default dict)) (include "graticule.labels" $ | fromYaml) | toYaml | nindent 4 }}
  {{- with .annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type }}
  {{- if or (ne $service.type "ClusterIP") $service.externalIPs }}
  externalTrafficPolicy: {{ $service.externalTrafficPolicy }}
  {{- end }}
  {{- range $key := list "loadBalancerClass" "loadBalancerIP" "loadBalancerSourceRanges" "healthCheckNodePort" "clusterIP" "externalIPs" "ipFamilyPolicy" "ipFamilies" "internalTrafficPolicy" "trafficDistribution" "sessionAffinity" }}
  {{- with get $service $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
  {{- if kindIs "bool" $service.allocateLoadBalancerNodePorts }}
  allocateLoadBalancerNodePorts: {{ $service.allocateLoadBalancerNodePorts }}
  {{- end }}
  selector: {{- include "graticule.selector" $ | nindent 4 }}
  ports:
    {{- range .listeners }}
    - { name: {{ .name }}, port: {{ int .servicePort }}, targetPort: {{ .target | default .name }}
      {{- with .protocol }}, protocol: {{ . }}{{ end }}
      {{- with get $nodePorts .name | default (get $nodePorts .port) }}, nodePort: {{ int . }}{{ end }} }
    {{- end }}
---
{{- end }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" . }}-mesh
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
spec:
  clusterIP: None
  # A node looks for its peers before it is ready.
  publishNotReadyAddresses: true
  selector: {{- include "graticule.selector" . | nindent 4 }}
  ports:
    - { name: mesh, port: {{ include "graticule.port" (include "graticule.config" . | fromJson).mesh.listen }}, protocol: UDP }
{{- with (.Values.mesh.seedService).type | default (ternary "" "NodePort" (empty (.Values.controller).invite)) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" $ }}-seed
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "graticule.labels" $ | nindent 4 }}
  {{- with ($.Values.mesh.seedService).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ . }}
  # A pod with a new volume gets its routes from the clusters that dial it.
  publishNotReadyAddresses: true
  selector: {{- include "graticule.selector" $ | nindent 4 }}
  ports:
    - { name: mesh, port: {{ include "graticule.port" (include "graticule.config" $ | fromJson).mesh.listen }}, protocol: UDP }
{{- end }}
{{- if include "graticule.adminPort" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" . }}-admin
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
spec:
  # A pod that is not ready still has requests to report, and commands to take.
  publishNotReadyAddresses: true
  selector: {{- include "graticule.selector" . | nindent 4 }}
  ports:
    - { name: admin, port: {{ include "graticule.adminPort" . }}, targetPort: admin }
{{- end }}
