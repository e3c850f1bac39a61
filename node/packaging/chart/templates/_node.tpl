{{/* node.toml, without the settings that differ between pods. */}}
{{- define "graticule.nodeToml" -}}
{{- range $key, $value := include "graticule.config" . | fromJson -}}
{{ $key }} = {{ include "graticule.tomlValue" $value }}
{{ end -}}
{{- end -}}

{{/* The same as JSON. Ports, probes, volumes and permissions follow it, so that the user's `settings` take effect. */}}
{{- define "graticule.config" -}}
{{- $config := mergeOverwrite (include "graticule.settings" . | fromYaml) (include "graticule.withoutNulls" .Values.settings | fromJson) -}}
{{- if include "graticule.hasController" . -}}
  {{- /* A pod replaces these digests, which no token has, by those of the Job. */ -}}
  {{- $operator := dict "name" "chart-operator" "role" "operator" "sha256" (printf "%064d" 1) -}}
  {{- $controller := dict "name" "chart-controller" "role" "tenants" "owner" .Values.region "sha256" (printf "%064d" 2) -}}
  {{- $_ := set $config.admin "tokens" (concat ($config.admin.tokens | default list) (list $operator $controller)) -}}
{{- end -}}
{{- /* The call log and the usage records, at 1 KiB each, get a quarter of the volume each, if their defaults are larger. */ -}}
{{- $quarter := max 1048576 (div (include "graticule.bytes" .Values.persistence.size) 4) -}}
{{- if and (kindIs "map" $config.calls) (not (hasKey $config.calls "bytes_max")) -}}
  {{- $_ := set $config.calls "bytes_max" (min 2147483648 $quarter) -}}
{{- end -}}
{{- if and (kindIs "map" $config.usage) (not (hasKey $config.usage "records_max")) -}}
  {{- $_ := set $config.usage "records_max" (min 1000000 (div $quarter 1024)) -}}
{{- end -}}
{{- toJson $config -}}
{{- end -}}

{{- define "graticule.settings" -}}
{{- $name := include "graticule.name" . -}}
{{- $any := ternary "[::]" "0.0.0.0" .Values.ipv6 -}}
{{- $own := include "graticule.withoutNulls" .Values.settings | fromJson -}}
{{- $hasController := include "graticule.hasController" . -}}
{{- $meshPort := include "graticule.port" (dig "mesh" "listen" (printf ":%d" (int .Values.mesh.port)) $own) -}}
data: /var/lib/graticule
{{- if include "graticule.hasFiles" . }}
documents: /etc/graticule/documents
{{- end }}
workers: {{ .Values.workers }}
ingress:
  http: "{{ $any }}:{{ .Values.ports.http }}"
  ready_path: /.graticule/ready
  {{- $hasHttps := or $hasController .Values.tlsSecrets (hasKey $own "acme") ($own.ingress).https ($own.ingress).certificates }}
  {{- if $hasHttps }}
  https: "{{ $any }}:{{ .Values.ports.https }}"
  redirect_port: {{ .Values.service.httpsPort }}
  {{- end }}
  {{- if (.Values.http3).enabled }}
  http3: true
  {{- end }}
  {{- if or .Values.defaultTlsSecret $hasController }}
  default_certificate: true
  {{- end }}
  {{- if .Values.tlsSecrets }}
  certificates: /etc/graticule/tls
  {{- end }}
  {{- with .Values.listeners }}
  listeners:
    {{- range $listener, $values := . }}
    {{ quote $listener }}:
      http: "{{ $any }}:{{ $values.ports.http }}"
      {{- if $hasHttps }}
      https: "{{ $any }}:{{ $values.ports.https }}"
      redirect_port: {{ $.Values.service.httpsPort }}
      {{- end }}
    {{- end }}
  {{- end }}
mesh:
  listen: "{{ $any }}:{{ $meshPort }}"
  authorities: /etc/graticule/mesh/ca.pem
  # The first pod unites all others, and any pod will do while it is down. Scaling changes neither name, and so restarts no pod.
  seeds:
    - "{{ $name }}-0.{{ $name }}-mesh.{{ .Release.Namespace }}.svc:{{ $meshPort }}"
    - "{{ $name }}-mesh.{{ .Release.Namespace }}.svc:{{ $meshPort }}"
    {{- range .Values.mesh.seeds }}
    - {{ quote . }}
    {{- end }}
admin:
  listen: "{{ if or $hasController .Values.admin.tokens ($own.admin).tokens }}{{ $any }}{{ else }}127.0.0.1{{ end }}:{{ .Values.ports.admin }}"
  {{- with .Values.admin.tokens }}
  tokens: {{ toJson . }}
  {{- end }}
  {{- if $hasController }}
  certificates: /etc/graticule/admin-tls
  signing_key: /etc/graticule/keys/signing.key
  {{- end }}
metrics:
  listen: "{{ $any }}:{{ .Values.ports.metrics }}"
drain:
  delay: {{ .Values.drain.delaySeconds }}s
  deadline: {{ .Values.drain.deadlineSeconds }}s
{{- if (.Values.archive).url }}
archive:
  secret_file: /etc/graticule/archive/secret
  {{- if .Values.archive.credentials }}
  credentials_file: /etc/graticule/archive/credentials
  {{- end }}
  {{- range $key, $value := pick .Values.archive "url" "region" "endpoint" }}
  {{- if $value }}
  {{ $key }}: {{ quote $value }}
  {{- end }}
  {{- end }}
{{- end }}
{{- if .Values.waf.enabled }}
waf:
  engines: ["127.0.0.1:{{ .Values.waf.port }}"]
  requests_max: {{ .Values.waf.workers }}
{{- end }}
{{- if .Values.discovery.kubernetes }}
discovery:
  kubernetes:
    all_namespaces: {{ if or $hasController .Values.discovery.allNamespaces }}true{{ else }}false{{ end }}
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
  {{- if kindIs "invalid" . }}{{ fail "settings: a list cannot contain null; write the whole list" }}{{ end -}}
  {{- toJson . -}}
{{- end -}}
{{- end -}}
