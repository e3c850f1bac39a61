apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- if .Values.discovery.kubernetes }}
{{- $everywhere := (include "graticule.config" . | fromJson).discovery.kubernetes.all_namespaces }}
{{- $kind := ternary "ClusterRole" "Role" $everywhere }}
{{- $role := printf "%s:%s" .Release.Namespace (include "graticule.name" .) }}
{{- range ternary (list "") (.Values.discovery.namespaces | default (list .Release.Namespace)) $everywhere }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}
metadata:
  name: {{ quote $role }}
  {{- with . }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{- include "graticule.labels" $ | nindent 4 }}
rules:
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ $kind }}Binding
metadata:
  name: {{ quote $role }}
  {{- with . }}
  namespace: {{ quote . }}
  {{- end }}
  labels: {{- include "graticule.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: {{ $kind }}
  name: {{ quote $role }}
subjects:
  - kind: ServiceAccount
    name: {{ include "graticule.name" $ }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
