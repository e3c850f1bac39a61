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
{{- $name := include "graticule.name" . }}
{{- $pods := printf "namespace=%q, pod=~\"%s-[0-9]+\"" .Release.Namespace $name }}
{{- $hasControllerAlerts := and (include "graticule.hasController" .) (dig "controllerAlerts" true $monitor) }}
{{- if or $monitor.certificateAlert $hasControllerAlerts }}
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
        {{- if $monitor.certificateAlert }}
        - alert: GraticuleMeshCertificateExpires
          expr: |
            graticule_certificate_expiry_timestamp_seconds{ {{- $pods -}} } - time() < 30 * 86400
              unless (graticule_certificate_expiry_timestamp_seconds - time() > graticule_certificate_lifetime_seconds * 14 / 90
                and graticule_certificate_lifetime_seconds < 90 * 86400)
          labels:
            severity: warning
          annotations:
            summary: {{ "The mesh certificate of {{ $labels.pod }} ends in {{ $value | humanizeDuration }}" | quote }}
            action: Renew the certificates in the Secret {{ .Values.mesh.secret }}; no restart is needed.
        {{- end }}
        {{- if $hasControllerAlerts }}
        {{- $controllers := printf "{namespace=%q, pod=~\"%s-controller-.*\"}" .Release.Namespace $name }}
        - alert: GraticuleHistoryMissing
          expr: max(graticule_problems{kind="history-missing", {{ $pods }}}) > 0
          for: 2m
          labels:
            severity: critical
          annotations:
            summary: Pods of {{ $name }} have no history, and therefore no routes
            action: The Events in `kubectl describe statefulset -n {{ .Release.Namespace }} {{ $name }}` name the repair.
        - alert: GraticuleControllerDown
          expr: absent(graticule_controller_leader{{ $controllers }} == 1)
          for: 2m
          labels:
            severity: warning
          annotations:
            summary: No controller of {{ $name }} leads, so changes of routes and Secrets have no effect
            action: Check the pods of the Deployment {{ $name }}-controller, and read their logs.
        - alert: GraticuleControllerCannotPublish
          expr: sum(increase(graticule_controller_admin_failures_total{{ $controllers }}[2m])) > 0
          for: 5m
          labels:
            severity: warning
          annotations:
            summary: The controller of {{ $name }} cannot list or change tenants
            action: Read its log, and the Events in `kubectl describe statefulset -n {{ .Release.Namespace }} {{ $name }}`.
        - alert: GraticuleControllerHostsFail
          expr: max(graticule_controller_failing_tenants{{ $controllers }}) > 0
          for: 10m
          labels:
            severity: warning
          annotations:
            summary: {{ "{{ $value }} hosts are not served as their resources ask" | quote }}
            action: The Events of the Ingresses and routes say why.
        {{- end }}
{{- end }}
{{- end }}
