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

{{/* Empty unless the controller is installed. Parentheses permit the values of an older chart, as in `--reuse-values`. */}}
{{- define "graticule.hasController" -}}
{{- if (.Values.controller).enabled }}true{{ end -}}
{{- end -}}

{{/* Empty unless the nodes start with files. Those of an invited cluster copy the history. */}}
{{- define "graticule.hasFiles" -}}
{{- if and .Values.documents.configMap (not (and (include "graticule.hasController" .) .Values.controller.invitation)) }}true{{ end -}}
{{- end -}}

{{/* Takes a map, and returns it as JSON without the keys that are null. Helm removes only those that have a default. */}}
{{- define "graticule.withoutNulls" -}}
{{- $copy := toJson (. | default dict) | fromJson -}}
{{- include "graticule.unsetNulls" $copy -}}
{{- toJson $copy -}}
{{- end -}}

{{- define "graticule.unsetNulls" -}}
{{- if or (kindIs "map" .) (kindIs "slice" .) -}}
  {{- range $key, $value := . -}}
    {{- if and (kindIs "map" $) (kindIs "invalid" $value) }}{{ $_ := unset $ $key }}{{ end -}}
    {{- include "graticule.unsetNulls" $value -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- define "graticule.replicas" -}}
{{- if kindIs "invalid" .Values.replicas }}{{ if include "graticule.hasController" . }}3{{ else }}2{{ end }}{{ else }}{{ int .Values.replicas }}{{ end -}}
{{- end -}}

{{- define "graticule.image" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- end -}}

{{- define "graticule.containerSecurity" -}}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: { drop: [ALL]{{ if .hasLowPort }}, add: [NET_BIND_SERVICE]{{ end }} }
{{- end -}}

{{/* Empty unless the nodes listen on a port below 1024. */}}
{{- define "graticule.hasLowPort" -}}
{{- $ports := include "graticule.listeners" . | fromJsonArray -}}
{{- range include "graticule.namedListeners" . | fromJsonArray }}{{ $ports = concat $ports .ports }}{{ end -}}
{{- range $ports }}{{ if lt (int .port) 1024 }}true{{ end }}{{ end -}}
{{- end -}}

{{/* Takes ADDRESS:PORT. */}}
{{- define "graticule.port" -}}
{{- regexFind ":[0-9]+$" (toString .) | trimPrefix ":" | required (printf "settings: expected ADDRESS:PORT, found %v" .) -}}
{{- end -}}

{{/* Takes ADDRESS:PORT. Empty unless only the pod itself can reach it. */}}
{{- define "graticule.isLoopback" -}}
{{- if regexMatch "^(127\\.|\\[::1\\])" (toString .) }}true{{ end -}}
{{- end -}}

{{/* Takes a duration of node.toml, and rounds it up to seconds. */}}
{{- define "graticule.seconds" -}}
{{- $unit := regexFind "(ms|s|m|h)$" (toString .) -}}
{{- $number := trimSuffix $unit (toString .) -}}
{{- if not (and $unit (regexMatch "^[0-9]+$" $number)) -}}
{{- fail (printf "settings.drain: expected a whole number with a unit, such as 40s, found %v" .) -}}
{{- end -}}
{{- div (add (mul (atoi $number) (get (dict "ms" 1 "s" 1000 "m" 60000 "h" 3600000) $unit)) 999) 1000 -}}
{{- end -}}

{{/* Takes a size of node.toml or of Kubernetes, such as 1024, "64MiB" or "1.5Gi". */}}
{{- define "graticule.bytes" -}}
{{- if kindIs "string" . -}}
  {{- $units := dict "" 1 "K" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "KI" 1024 "MI" 1048576 "GI" 1073741824 "TI" 1099511627776 -}}
  {{- mulf (regexFind "^[0-9.]+" .) (get $units (regexFind "[KMGT]I?" (upper .))) | int64 -}}
{{- else -}}
  {{- int64 . -}}
{{- end -}}
{{- end -}}

{{/* The listeners for clients, each with its `name`, its `port` in the pod, its `protocol` and its `servicePort`. */}}
{{- define "graticule.listeners" -}}
{{- $ingress := (include "graticule.config" . | fromJson).ingress -}}
{{- $found := list (dict "name" "http" "port" (include "graticule.port" $ingress.http) "servicePort" .Values.service.httpPort) -}}
{{- with $ingress.https -}}
  {{- $found = append $found (dict "name" "https" "port" (include "graticule.port" .) "servicePort" $.Values.service.httpsPort) -}}
  {{- if $ingress.http3 -}}
    {{- /* Without this, `kubectl apply` would turn an existing TCP port into the UDP port with its number. */ -}}
    {{- $_ := set (last $found) "protocol" "TCP" -}}
    {{- $found = append $found (dict "name" "http3" "port" (include "graticule.port" .) "protocol" "UDP" "servicePort" $.Values.service.httpsPort) -}}
  {{- end -}}
{{- end -}}
{{- range $ingress.tcp -}}
  {{- $port := include "graticule.port" . -}}
  {{- $found = append $found (dict "name" (print "tcp-" $port) "port" $port "servicePort" (dig $port $port ($.Values.service.ports | default dict))) -}}
{{- end -}}
{{- range $address := $ingress.dns -}}
  {{- $port := include "graticule.port" $address -}}
  {{- range $protocol := list "UDP" "TCP" -}}
    {{- $found = append $found (dict "name" (printf "dns-%s-%s" (lower $protocol) $port) "port" $port "protocol" $protocol "servicePort" (dig $port 53 ($.Values.service.ports | default dict))) -}}
  {{- end -}}
{{- end -}}
{{- $taken := dict -}}
{{- range uniq $found -}}
  {{- $port := printf "%d/%s" (int .servicePort) (.protocol | default "TCP") -}}
  {{- if hasKey $taken $port -}}
    {{- fail (printf "the listeners %s and %s would share the port %s of the Service; set service.ports" (get $taken $port) .name $port) -}}
  {{- end -}}
  {{- $_ := set $taken $port .name -}}
{{- end -}}
{{- toJson (uniq $found) -}}
{{- end -}}

{{/* The port of the admin API; empty unless other pods may call it. */}}
{{- define "graticule.adminPort" -}}
{{- $admin := (include "graticule.config" . | fromJson).admin -}}
{{- if and $admin.tokens (not (include "graticule.isLoopback" $admin.listen)) }}{{ include "graticule.port" $admin.listen }}{{ end -}}
{{- end -}}

{{/* Without a request or limit of the user, asks for what the settings let the cache and buffered bodies take. */}}
{{- define "graticule.resources" -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- if not (or (($resources).requests).memory (($resources).limits).memory) -}}
  {{- $config := include "graticule.config" . | fromJson -}}
  {{- $buffers := mul (int64 $config.workers) (include "graticule.bytes" (dig "ingress" "limits" "buffered_bytes_max" "128MiB" $config)) -}}
  {{- $bytes := add (include "graticule.bytes" (dig "cache" "bytes_max" "256MiB" $config)) $buffers -}}
  {{- $memory := dict "memory" (printf "%dMi" (add 256 (div (add $bytes 1048575) 1048576))) -}}
  {{- $_ := set $resources "requests" (merge $memory ($resources.requests | default dict)) -}}
{{- end -}}
{{- toYaml $resources -}}
{{- end -}}
