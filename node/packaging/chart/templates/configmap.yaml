{{- include "graticule.checks" . -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
data:
  node.toml: | {{- include "graticule.nodeToml" . | trim | nindent 4 }}
