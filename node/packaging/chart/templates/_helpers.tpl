{{/* Pods get a label with this name and 11 more characters, and labels have at most 63. */}}
{{- define "graticule.name" -}}
{{- $name := .Values.fullnameOverride | default (printf "%s-%s" .Release.Name .Values.region) -}}
{{- if gt (len $name) 52 -}}
{{- fail (printf "the name %s has more than 52 characters; set fullnameOverride" $name) -}}
{{- end -}}
{{- $name -}}
{{- end -}}

{{- define "graticule.selector" -}}
app.kubernetes.io/name: graticule
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "graticule.labels" -}}
{{ include "graticule.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* Empty unless the nodes listen for HTTPS. */}}
{{- define "graticule.https" -}}
{{- if or .Values.tlsSecrets (hasKey .Values.settings "acme") }}true{{ end -}}
{{- end -}}

{{- define "graticule.readyPath" -}}
{{- dig "ingress" "ready_path" "/.graticule/ready" .Values.settings -}}
{{- end -}}
