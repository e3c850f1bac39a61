{{- $config := include "graticule.config" . | fromJson -}}
{{- $meshPort := include "graticule.port" $config.mesh.listen -}}
{{- $hasController := include "graticule.hasController" . -}}
{{- $hasFiles := include "graticule.hasFiles" . -}}
{{- $hasLowPort := include "graticule.hasLowPort" . -}}
{{- $program := ternary "graticule" "graticule-entrypoint" (empty $hasLowPort) -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "graticule.name" . }}-mesh
  replicas: {{ include "graticule.replicas" . }}
  # Voters of a history need each other to start. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  # A load balancer notices a new pod as slowly as the end of the next one, and not at the same moment.
  minReadySeconds: {{ div (include "graticule.seconds" $config.drain.delay) 3 }}
  selector:
    matchLabels: {{- include "graticule.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (deepCopy (.Values.podLabels | default dict)) (include "graticule.labels" . | fromYaml) | toYaml | nindent 8 }}
      annotations:
        # A node reads node.toml only when it starts.
        checksum/config: {{ include "graticule.nodeToml" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "graticule.name" . }}
      automountServiceAccountToken: {{ .Values.discovery.kubernetes }}
      enableServiceLinks: false
      {{- /* After its drain, a node saves to the archive for up to 10 s. */}}
      terminationGracePeriodSeconds: {{ add (include "graticule.seconds" $config.drain.deadline) (ternary 5 25 (empty $config.archive)) }}
      securityContext: {{- toYaml .Values.podSecurityContext | nindent 8 }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" "priorityClassName" }}
      {{- with get $.Values $key }}
      {{ $key }}: {{ toJson . }}
      {{- end }}
      {{- end }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}{{ toYaml . | nindent 8 }}{{ else }}
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "graticule.selector" . | nindent 14 }}
        {{- end }}
      {{- if .Values.waf.enabled }}
      initContainers:
        - {{ include "graticule.wafContainer" . | indent 10 | trim }}
      {{- end }}
      containers:
        - name: graticule
          {{- include "graticule.image" . | nindent 10 }}
          {{- if $hasController }}
          # Helm does not know the keys and tokens, which the Job creates.
          command:
            - {{ ternary "sh" "/usr/libexec/graticule/sh" (empty $hasLowPort) }}
            - -ec
            - |
              read -r operator </etc/graticule/keys/operator.sha256 || [ -n "$operator" ]
              read -r controller </etc/graticule/keys/controller.sha256 || [ -n "$controller" ]
              read -r root </etc/graticule/keys/root || [ -n "$root" ]
              sed "s/0\{63\}1/$operator/; s/0\{63\}2/$controller/" /etc/graticule/config/node.toml >/run/graticule/node.toml
              {{- if $hasFiles }}
              if [ -e /etc/graticule/keys/history ]; then
                # The history has replaced the tenants of the ConfigMap, so a pod with a new volume must not serve those.
                mkdir -p /run/graticule/documents/tenants
                for file in /etc/graticule/documents/*; do [ "${file##*/}" = tenants ] || cp -RLf "$file" /run/graticule/documents; done
                set -- "$@" --set=documents=/run/graticule/documents
              fi
              {{- end }}
              # The cluster's DNS learns of a pod a moment after its start, and would cache the absence of all seeds for 30 s.
              [ -e {{ print $config.data "/generation" | quote }} ] || sleep 2
              exec {{ $program }} "$@"{{ if not ($config.history).root }} "--set=history.root=$root"{{ end }}
            - graticule
          {{- end }}
          args:
            - node
            - --config={{ if $hasController }}/run/graticule{{ else }}/etc/graticule/config{{ end }}/node.toml
            - --set=name=$(POD_NAME)
            {{- if not $config.mesh.advertise }}
            - --set=mesh.advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 }}:{{ $meshPort }}
            {{- end }}
            - --set=mesh.certificate=/etc/graticule/mesh/$(POD_NAME).pem
            - --set=mesh.key=/etc/graticule/mesh/$(POD_NAME).key
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            {{- $commands := dict "GRATICULE_ADMIN" (printf "%s127.0.0.1:%s" (ternary "" "https://" (empty $config.admin.certificates)) (include "graticule.port" $config.admin.listen)) }}
            {{- if $hasController }}{{ $_ := set $commands "GRATICULE_ADMIN_CA" "/etc/graticule/admin-tls/default.pem" }}{{ end }}
            {{- range .Values.extraEnv }}{{ $_ := unset $commands .name }}{{ end }}
            {{- range $variable, $value := $commands }}
            - { name: {{ $variable }}, value: {{ quote $value }} }
            {{- end }}
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            {{- range include "graticule.listeners" . | fromJsonArray }}
            - { name: {{ .name }}, containerPort: {{ .port }}{{ with .protocol }}, protocol: {{ . }}{{ end }}
              {{- if ($.Values.hostPort).enabled }}, hostPort: {{ int .servicePort }}{{ end }} }
            {{- end }}
            {{- range include "graticule.namedListeners" . | fromJsonArray }}
            {{- range .ports }}
            - { name: {{ .target }}, containerPort: {{ .port }} }
            {{- end }}
            {{- end }}
            {{- with include "graticule.adminPort" . }}
            - { name: admin, containerPort: {{ . }} }
            {{- end }}
            - { name: metrics, containerPort: {{ include "graticule.port" $config.metrics.listen }} }
            - { name: mesh, containerPort: {{ $meshPort }}, protocol: UDP }
            {{- range until (int $config.workers) }}
            - { name: worker-{{ . }}, containerPort: {{ add $meshPort 1 . }}, protocol: UDP }
            {{- end }}
          # A new node copies the history before it listens.
          startupProbe:
            tcpSocket: { port: http }
            periodSeconds: 1
            failureThreshold: 300
          readinessProbe:
            # kube-proxy drops the connections for a deleted pod once that fails this probe, but the load balancer still sends some.
            # An update waits for each pod to be ready, which a cordoned one would never be.
            httpGet: { path: {{ print $config.ingress.ready_path "?" (ternary "" "exclude=cordoned&" (not (empty .Values.unreadyWhileCordoned))) "exclude=terminating" | quote }}, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            tcpSocket: { port: http }
            timeoutSeconds: 5
          {{- include "graticule.containerSecurity" (dict "hasLowPort" $hasLowPort) | nindent 10 }}
          resources: {{- include "graticule.resources" . | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: {{ quote $config.data }} }
            - { name: config, mountPath: /etc/graticule/config, readOnly: true }
            - { name: mesh, mountPath: /etc/graticule/mesh, readOnly: true }
            {{- if (.Values.archive).url }}
            - { name: archive-secret, mountPath: /etc/graticule/archive, readOnly: true }
            {{- end }}
            {{- if $hasController }}
            - { name: keys, mountPath: /etc/graticule/keys, readOnly: true }
            - { name: admin-tls, mountPath: /etc/graticule/admin-tls, readOnly: true }
            - { name: run, mountPath: /run/graticule }
            {{- end }}
            {{- if $hasFiles }}
            - { name: documents, mountPath: /etc/graticule/documents, readOnly: true }
            {{- range $directory, $_ := .Values.documents.directories }}
            - { name: documents-{{ $directory }}, mountPath: /etc/graticule/documents/{{ $directory }}, readOnly: true }
            {{- end }}
            {{- end }}
            {{- range $index, $secret := .Values.tlsSecrets }}
            - { name: tls-{{ $index }}, mountPath: /etc/graticule/tls/{{ ternary "default" $secret (eq $secret ($.Values.defaultTlsSecret | default "")) }}, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: config, configMap: { name: {{ include "graticule.name" . }} } }
        - { name: mesh, secret: { secretName: {{ quote .Values.mesh.secret }}, defaultMode: 0440 } }
        {{- if (.Values.archive).url }}
        - { name: archive-secret, secret: { secretName: {{ .Values.archive.secret | default "graticule-archive" | quote }}, defaultMode: 0440 } }
        {{- end }}
        {{- if $hasController }}
        - { name: keys, secret: { secretName: {{ include "graticule.name" . }}-keys, defaultMode: 0440 } }
        - { name: admin-tls, secret: { secretName: {{ include "graticule.name" . }}-admin-tls, defaultMode: 0440 } }
        - { name: run, emptyDir: { medium: Memory, sizeLimit: 16Mi } }
        {{- end }}
        {{- if $hasFiles }}
        - { name: documents, configMap: { name: {{ quote .Values.documents.configMap }} } }
        {{- range $directory, $configMap := .Values.documents.directories }}
        - { name: documents-{{ $directory }}, configMap: { name: {{ quote $configMap }}{{ if $hasController }}, optional: true{{ end }} } }
        {{- end }}
        {{- end }}
        {{- range $index, $secret := .Values.tlsSecrets }}
        - { name: tls-{{ $index }}, secret: { secretName: {{ quote $secret }}, defaultMode: 0440 } }
        {{- end }}
        {{- if .Values.waf.enabled }}
        - { name: waf, emptyDir: { medium: Memory, sizeLimit: 32Mi } }
        {{- with .Values.waf.ownRulesConfigMap }}
        - { name: waf-rules, configMap: { name: {{ quote . }} } }
        {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
