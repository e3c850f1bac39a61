{{/* Takes the root and `controller`, `bootstrap`, `repair` or `check`. Their pods have another name, so that no Service of the nodes selects them. */}}
{{- define "graticule.componentSelector" -}}
app.kubernetes.io/name: graticule-{{ .component }}
app.kubernetes.io/instance: {{ .root.Release.Name | quote }}
{{- end -}}

{{- define "graticule.componentLabels" -}}
{{- merge (include "graticule.componentSelector" . | fromYaml) (include "graticule.labels" .root | fromYaml) | toYaml -}}
{{- end -}}

{{- define "graticule.componentMetadata" -}}
name: {{ include "graticule.name" .root }}-{{ .component }}
namespace: {{ .root.Release.Namespace | quote }}
labels: {{- include "graticule.componentLabels" . | nindent 2 }}
{{- end -}}

{{/* The part of a pod's template that is the same for all. It can take the `account` of another component. */}}
{{- define "graticule.componentPod" -}}
{{- $controller := .root.Values.controller -}}
metadata:
  labels: {{- merge (include "graticule.componentSelector" . | fromYaml) ($controller.podLabels | default dict) (include "graticule.componentLabels" . | fromYaml) | toYaml | nindent 4 }}
  {{- with $controller.podAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  serviceAccountName: {{ include "graticule.name" .root }}-{{ .account | default .component }}
  automountServiceAccountToken: true
  enableServiceLinks: false
  securityContext: {{- toYaml .root.Values.podSecurityContext | nindent 4 }}
  {{- with .root.Values.imagePullSecrets }}
  imagePullSecrets: {{ toJson . }}
  {{- end }}
  {{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
  {{- with get $controller $key }}
  {{ $key }}: {{ toJson . }}
  {{- end }}
  {{- end }}
{{- end -}}

{{/* An account with a Role in the release's namespace. Also takes the `rules`. */}}
{{- define "graticule.componentAccount" -}}
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "graticule.componentMetadata" . | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "graticule.componentMetadata" . | nindent 2 }}
rules: {{- toYaml .rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "graticule.componentMetadata" . | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ include "graticule.name" .root }}-{{ .component }}
subjects:
  - kind: ServiceAccount
    name: {{ include "graticule.name" .root }}-{{ .component }}
    namespace: {{ .root.Release.Namespace | quote }}
{{- end -}}

{{/* The right to see the security policies of other vendors, so that their routes can be closed. */}}
{{- define "graticule.foreignPolicyRules" -}}
- apiGroups: [consul.hashicorp.com, gateway.envoyproxy.io, gateway.kgateway.dev, kuadrant.io, networking.gke.io, security.istio.io]
  resources: [authorizationpolicies, authpolicies, clienttrafficpolicies, gatewaypolicies, gcpbackendpolicies, securitypolicies, trafficpolicies]
  verbs: [list, watch]
{{- end -}}

{{/* The keys of a region in fleet.toml, as JSON. `--set` reads a number with a fraction as text. */}}
{{- define "graticule.location" -}}
{{- $location := pick . "country" "labels" -}}
{{- range $key, $degrees := pick . "latitude" "longitude" }}{{ $_ := set $location $key (float64 $degrees) }}{{ end -}}
{{- toJson $location -}}
{{- end -}}

{{/* What `graticule-controller bootstrap` needs to know, as JSON. */}}
{{- define "graticule.bootstrapSettings" -}}
{{- $controller := include "graticule.withoutNulls" .Values.controller | fromJson -}}
{{- $replicas := int (include "graticule.replicas" .) -}}
{{- $invited := list -}}
{{- range $region, $cluster := $controller.invite -}}
  {{- $name := $cluster.name | default (printf "%s-%s" $.Release.Name $region) -}}
  {{- $invited = append $invited (dict "name" $name "region" $region "replicas" (int ($cluster.replicas | default 3)) "location" (include "graticule.location" $cluster | fromJson)) -}}
{{- end -}}
{{- $plans := dict -}}
{{- range $name, $plan := $controller.plans }}{{ if $plan }}{{ $_ := set $plans $name $plan }}{{ end }}{{ end -}}
{{- $claims := concat $controller.mayClaim (ternary (list "any-host") list (not (empty $controller.allowAnyHost))) | uniq | default list -}}
{{- $settings := dict
  "namespace" .Release.Namespace
  "cluster" (dict "name" (include "graticule.name" .) "region" .Values.region "replicas" $replicas "location" (include "graticule.location" $controller.location | fromJson))
  "mesh" $controller.mesh
  "adminPort" (int (include "graticule.adminPort" .))
  "meshSecret" .Values.mesh.secret
  "configMaps" (merge (dict "." .Values.documents.configMap) (.Values.documents.directories | default dict))
  "root" (dig "history" "root" list (include "graticule.withoutNulls" .Values.settings | fromJson))
  "plans" $plans
  "signer" (dict "may_route" true "backends" $controller.backends "may_claim" $claims)
  "fleet" $controller.fleet
  "invitation" (ternary nil $controller.invitation (empty $controller.invitation))
  "invited" $invited
  "hasArchive" (not (empty (include "graticule.config" . | fromJson).archive))
  "controllerName" $controller.controllerName
-}}
{{- if $controller.awaitRestore }}{{ $_ := set $settings "awaitRestore" true }}{{ end -}}
{{- toJson $settings -}}
{{- end -}}
