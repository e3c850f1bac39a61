apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  {{- if ne .Values.service.type "ClusterIP" }}
  externalTrafficPolicy: {{ .Values.service.externalTrafficPolicy }}
  {{- end }}
  selector: {{- include "graticule.selector" . | nindent 4 }}
  ports:
    - { name: http, port: {{ .Values.service.httpPort }}, targetPort: http }
    {{- if include "graticule.https" . }}
    - { name: https, port: {{ .Values.service.httpsPort }}, targetPort: https }
    {{- end }}
---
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
    - { name: mesh, port: {{ .Values.mesh.port }}, protocol: UDP }
{{- if .Values.admin.tokens }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "graticule.name" . }}-admin
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
spec:
  selector: {{- include "graticule.selector" . | nindent 4 }}
  ports:
    - { name: admin, port: {{ .Values.ports.admin }}, targetPort: admin }
{{- end }}
