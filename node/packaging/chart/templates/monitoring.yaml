{{- if (.Values.podMonitor).enabled }}
{{- $monitor := .Values.podMonitor }}
{{- $labels := merge (deepCopy ($monitor.labels | default dict)) (include "graticule.labels" . | fromYaml) }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name | quote }}
    matchExpressions:
      - { key: app.kubernetes.io/name, operator: In, values: [graticule, graticule-controller] }
  podMetricsEndpoints:
    - port: metrics
      {{- range $key := list "interval" "relabelings" "metricRelabelings" }}
      {{- with get $monitor $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
{{- if $monitor.certificateAlert }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups:
    - name: {{ include "graticule.name" . }}
      rules:
        - alert: GraticuleMeshCertificateExpires
          expr: graticule_certificate_expiry_timestamp_seconds{namespace={{ quote .Release.Namespace }}, pod=~"{{ include "graticule.name" . }}-[0-9]+"} - time() < 30 * 86400
          labels:
            severity: warning
          annotations:
            summary: {{ "The mesh certificate of {{ $labels.pod }} ends in {{ $value | humanizeDuration }}" | quote }}
            action: Renew the certificates in the Secret {{ .Values.mesh.secret }}; no restart is needed.
{{- end }}
{{- end }}
