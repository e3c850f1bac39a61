{{- if include "graticule.hasController" . }}
{{- $name := include "graticule.name" . }}
{{- $controller := .Values.controller }}
{{- $component := dict "root" . "component" "controller" }}
{{- $role := printf "%s:%s-controller" .Release.Namespace $name }}
{{- $rules := list
  (dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "verbs" (list "create"))
  (dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "resourceNames" (list (print $name "-controller")) "verbs" (list "get" "patch" "update"))
  (dict "apiGroups" (list "batch") "resources" (list "cronjobs/status") "resourceNames" (list $name) "verbs" (list "patch"))
}}
{{ include "graticule.componentAccount" (merge (dict "rules" $rules) $component) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ quote $role }}
  labels: {{- include "graticule.componentLabels" $component | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [namespaces, services, configmaps]
    verbs: [get, list, watch]
  # RBAC cannot except a Secret, so the root key is encrypted with a key in a ServiceAccount. Never add a right to read those.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses, ingressclasses]
    verbs: [get, list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses/status]
    verbs: [patch, update]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses, gateways, httproutes, grpcroutes, tlsroutes, referencegrants, backendtlspolicies]
    verbs: [get, list, watch]
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gatewayclasses/status, gateways/status, httproutes/status, grpcroutes/status, tlsroutes/status, backendtlspolicies/status]
    verbs: [patch, update]
  - apiGroups: ["", events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  {{- include "graticule.foreignPolicyRules" . | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ quote $role }}
  labels: {{- include "graticule.componentLabels" $component | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ quote $role }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-controller
    namespace: {{ .Release.Namespace | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{- include "graticule.componentMetadata" $component | nindent 2 }}
  annotations:
    # An upgrade is checked only if the installed controller lacks this; see upgrade-check.yaml.
    graticule.example/needs-consent: "true"
spec:
  replicas: {{ $controller.replicas }}
  selector:
    matchLabels: {{- include "graticule.componentSelector" $component | nindent 6 }}
  template: {{- include "graticule.componentPod" $component | nindent 4 }}
      containers:
        - name: controller
          {{- include "graticule.image" . | nindent 10 }}
          command: [graticule-controller]
          {{- include "graticule.controllerCommand" (dict "root" . "flags" list) | nindent 10 }}
          ports:
            - { name: metrics, containerPort: 9902 }
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: metrics }
            timeoutSeconds: 5
          {{- include "graticule.containerSecurity" . | nindent 10 }}
          resources: {{- toYaml $controller.resources | nindent 12 }}
          volumeMounts:
            - { name: access, mountPath: /etc/graticule/controller, readOnly: true }
      volumes:
        # The Job creates it.
        - { name: access, secret: { secretName: {{ $name }}-controller, defaultMode: 0440 } }
{{- range $class, $listener := include "graticule.classes" . | fromJson }}
{{- if $controller.ingressClass }}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata:
  name: {{ quote $class }}
  labels: {{- include "graticule.componentLabels" $component | nindent 4 }}
  annotations:
    graticule.example/listener: {{ quote $listener }}
    {{- if and $controller.defaultIngressClass (eq $listener "default") }}
    ingressclass.kubernetes.io/is-default-class: "true"
    {{- end }}
spec:
  controller: {{ quote $controller.controllerName }}
{{- end }}
{{- $api := "gateway.networking.k8s.io/v1" }}
{{- $hasCrd := or ($.Capabilities.APIVersions.Has (print $api "/GatewayClass")) ($.Capabilities.APIVersions.Has $api) }}
{{- if ternary $controller.gatewayClass $hasCrd (kindIs "bool" $controller.gatewayClass) }}
---
apiVersion: {{ $api }}
kind: GatewayClass
metadata:
  name: {{ quote $class }}
  labels: {{- include "graticule.componentLabels" $component | nindent 4 }}
  annotations:
    graticule.example/listener: {{ quote $listener }}
spec:
  controllerName: {{ quote $controller.controllerName }}
{{- end }}
{{- end }}
{{- end }}

{{- /* `args` and `env` of `graticule-controller run`. Takes the root and further `flags`. */}}
{{- define "graticule.controllerCommand" -}}
{{- $flags := .flags -}}
{{- $root := .root -}}
{{- $name := include "graticule.name" $root -}}
{{- $controller := include "graticule.withoutNulls" $root.Values.controller | fromJson -}}
{{- with $root -}}
args:
  - run
  {{- range $flags }}
  - {{ . }}
  {{- end }}
  {{- /* Unlike those of the pods, this name is right even while the cluster's DNS has cached an earlier answer. */}}
  - --admin=https://{{ $name }}-admin.{{ .Release.Namespace }}.svc:{{ include "graticule.adminPort" . }}
  {{- range until (int (max 1 (min 3 (include "graticule.replicas" .)))) }}
  - --admin=https://{{ $name }}-{{ . }}.{{ $name }}-mesh.{{ $root.Release.Namespace }}.svc:{{ include "graticule.adminPort" $root }}
  {{- end }}
  - --admin-ca=/etc/graticule/controller/ca.pem
  - --token-file=/etc/graticule/controller/token
  - --region={{ .Values.region }}
  - --default-plan={{ $controller.defaultPlan }}
  - --controller-name={{ $controller.controllerName }}
  - --http-port={{ .Values.service.httpPort }}
  - --https-port={{ .Values.service.httpsPort }}
  - --lease={{ $name }}-controller
  {{- if not $controller.invitation }}
  - --repair-job={{ $name }}
  {{- end }}
  - --identity=$(POD_NAME)
  - --listen={{ ternary "[::]" "0.0.0.0" .Values.ipv6 }}:9902
  {{- range $controller.publishAddresses }}
  - --publish-address={{ . }}
  {{- else }}
  - --publish-service={{ .Release.Namespace }}/{{ $name }}
  {{- end }}
  {{- with $controller.hostRetention }}
  - --host-retention={{ . }}
  {{- end }}
  {{- if $controller.allowAnyHost }}
  - --allow-any-host
  {{- end }}
  {{- range $listener, $values := .Values.listeners }}
  - --listener={{ $listener }}={{ join "," $values.publishAddresses | default (printf "%s/%s-%s" $root.Release.Namespace $name $listener) }}
  {{- end }}
  {{- if $controller.allowExternalNames }}
  - --allow-external-names
  {{- end }}
  {{- if kindIs "map" $controller.nginxDefaults }}
  - {{ print "--nginx-defaults=" (toJson $controller.nginxDefaults) | quote }}
  {{- else if $controller.nginxDefaults }}
  - --nginx-defaults
  {{- end }}
  {{- with $controller.poolDefaults }}
  - {{ print "--pool-defaults=" (toJson .) | quote }}
  {{- end }}
  {{- if $controller.requestLabels }}
  - --request-labels
  {{- end }}
  {{- with $controller.extraArgs }}{{ toYaml . | nindent 2 }}{{ end }}
env:
  - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
  {{- with $controller.extraEnv }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end -}}
{{- end -}}
