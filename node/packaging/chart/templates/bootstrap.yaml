{{- if include "graticule.hasController" . }}
{{- $name := include "graticule.name" . }}
{{- $component := dict "root" . "component" "bootstrap" }}
{{- $secrets := list .Values.mesh.secret }}
{{- range list "authority" "tokens" "keys" "admin-tls" "controller" "history" }}{{ $secrets = append $secrets (printf "%s-%s" $name .) }}{{ end }}
{{- range $region, $_ := .Values.controller.invite }}{{ $secrets = append $secrets (printf "%s-invitation-%s" $name $region) }}{{ end }}
{{- with .Values.controller.invitation }}{{ $secrets = append $secrets . }}{{ end }}
{{- $configMaps := append (values (.Values.documents.directories | default dict) | sortAlpha) (.Values.documents.configMap | default $name) }}
{{- $rules := list
  (dict "apiGroups" (list "") "resources" (list "secrets" "configmaps" "serviceaccounts") "verbs" (list "create"))
  (dict "apiGroups" (list "") "resources" (list "serviceaccounts") "resourceNames" (list (print $name "-authority")) "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "secrets") "resourceNames" $secrets "verbs" (list "get" "update"))
  (dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" $configMaps "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "pods") "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "persistentvolumeclaims") "verbs" (list "list"))
  (dict "apiGroups" (list "") "resources" (list "events") "verbs" (list "create"))
  (dict "apiGroups" (list "apps") "resources" (list "statefulsets") "resourceNames" (list $name) "verbs" (list "get"))
}}
{{- $pod := include "graticule.bootstrapPod" $component }}
{{ include "graticule.componentAccount" (merge (dict "rules" $rules) $component) }}
---
# No hook, because it runs beside the nodes: they need its Secrets, and it needs their admin API.
apiVersion: batch/v1
kind: Job
metadata:
  # A Job cannot change, so every upgrade replaces it by one with another name.
  name: {{ $name }}-{{ print .Release.Revision $pod | sha256sum | trunc 8 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.componentLabels" $component | nindent 4 }}
spec:
  backoffLimit: 3
  template: {{- $pod | nindent 4 }}
{{- if not .Values.controller.invitation }}
{{- $repair := dict "root" . "component" "repair" "account" "bootstrap" }}
---
# Records what a repair needs while there is a history, and repairs the loss of volumes. The controller starts it at once then.
apiVersion: batch/v1
kind: CronJob
metadata:
  # A longer name would not be valid.
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.componentLabels" $repair | nindent 4 }}
spec:
  schedule: "@hourly"
  concurrencyPolicy: Forbid
  # All Jobs of an hour have one name, so a finished one must not stay. It reports with Events.
  successfulJobsHistoryLimit: 0
  failedJobsHistoryLimit: 0
  jobTemplate:
    spec:
      backoffLimit: 0
      activeDeadlineSeconds: 600
      template: {{- include "graticule.bootstrapPod" $repair | nindent 8 }}
{{- end }}
{{- end }}

{{- /* Takes what "graticule.componentPod" does. */}}
{{- define "graticule.bootstrapPod" -}}
{{- $isRepair := eq .component "repair" -}}
{{ include "graticule.componentPod" . }}
{{- with .root }}
  restartPolicy: Never
  containers:
    - name: bootstrap
      {{- include "graticule.image" . | nindent 6 }}
      command: [graticule-controller]
      args:
        - bootstrap
        {{- if $isRepair }}
        - --repair
        {{- end }}
        {{- /* Kubernetes would expand dollar signs. */}}
        - {{ print "--settings=" (include "graticule.bootstrapSettings" . | replace "$" "\\u0024") | quote }}
      {{- include "graticule.containerSecurity" . | nindent 6 }}
      resources: {{- toYaml .Values.controller.resources | nindent 8 }}
      volumeMounts:
        - { name: tmp, mountPath: /tmp }
  volumes:
    - { name: tmp, emptyDir: { medium: Memory } }
{{- end }}
{{- end -}}
