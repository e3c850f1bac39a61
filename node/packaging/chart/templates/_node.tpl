{{/* node.toml, without the settings that differ between pods. */}}
{{- define "graticule.nodeToml" -}}
{{- $settings := mergeOverwrite (include "graticule.settings" . | fromYaml) (deepCopy .Values.settings) -}}
{{- range $key, $value := $settings -}}
{{ $key }} = {{ include "graticule.tomlValue" $value }}
{{ end -}}
{{- end -}}

{{- define "graticule.settings" -}}
{{- $name := include "graticule.name" . -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- if le (int .Values.drain.deadlineSeconds) (int .Values.drain.delaySeconds) -}}
{{- fail "drain.deadlineSeconds must be more than drain.delaySeconds" -}}
{{- end -}}
{{- if not (or .Values.documents.configMap .Values.settings.history) -}}
{{- fail "nodes need documents: set documents.configMap or settings.history.root" -}}
{{- end -}}
data: /var/lib/graticule
{{- if .Values.documents.configMap }}
documents: /etc/graticule/documents
{{- end }}
workers: {{ .Values.workers }}
ingress:
  http: "{{ $any }}:{{ .Values.ports.http }}"
  ready_path: {{ include "graticule.readyPath" . | quote }}
  {{- if include "graticule.https" . }}
  https: "{{ $any }}:{{ .Values.ports.https }}"
  redirect_port: {{ .Values.service.httpsPort }}
  {{- end }}
  {{- if .Values.tlsSecrets }}
  certificates: /etc/graticule/tls
  {{- end }}
mesh:
  listen: "{{ $any }}:{{ .Values.mesh.port }}"
  authorities: /etc/graticule/mesh/ca.pem
  # The first pod unites all others, and any pod will do while it is down. Scaling changes neither name, and so restarts no pod.
  seeds:
    - "{{ $name }}-0.{{ $name }}-mesh.{{ .Release.Namespace }}.svc:{{ .Values.mesh.port }}"
    - "{{ $name }}-mesh.{{ .Release.Namespace }}.svc:{{ .Values.mesh.port }}"
    {{- range .Values.mesh.seeds }}
    - {{ quote . }}
    {{- end }}
admin:
  {{- if .Values.admin.tokens }}
  listen: "{{ $any }}:{{ .Values.ports.admin }}"
  tokens: {{ toJson .Values.admin.tokens }}
  {{- else }}
  listen: "127.0.0.1:{{ .Values.ports.admin }}"
  {{- end }}
metrics:
  listen: "{{ $any }}:{{ .Values.ports.metrics }}"
drain:
  delay: {{ .Values.drain.delaySeconds }}s
  deadline: {{ .Values.drain.deadlineSeconds }}s
{{- if .Values.waf.enabled }}
waf:
  engines: ["127.0.0.1:{{ .Values.waf.port }}"]
  requests_max: {{ .Values.waf.workers }}
{{- end }}
{{- if .Values.discovery.kubernetes }}
discovery:
  kubernetes:
    all_namespaces: {{ .Values.discovery.allNamespaces }}
{{- end }}
{{- end -}}

{{/* Helm reads all numbers as floats, which `toToml` can write as 2.0. The scalars of JSON are valid TOML. */}}
{{- define "graticule.tomlValue" -}}
{{- $items := list -}}
{{- if kindIs "map" . -}}
  {{- range $key, $value := . -}}
    {{- $items = append $items (printf "%s = %s" (toJson $key) (include "graticule.tomlValue" $value)) -}}
  {{- end -}}
  { {{ join ", " $items }} }
{{- else if kindIs "slice" . -}}
  {{- range . -}}
    {{- $items = append $items (include "graticule.tomlValue" .) -}}
  {{- end -}}
  [{{ join ", " $items }}]
{{- else -}}
  {{- toJson . -}}
{{- end -}}
{{- end -}}
