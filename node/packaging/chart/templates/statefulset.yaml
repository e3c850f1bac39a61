apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "graticule.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "graticule.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "graticule.name" . }}-mesh
  replicas: {{ .Values.replicas }}
  # Voters of a history need each other to start. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "graticule.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "graticule.labels" . | fromYaml) .Values.podLabels | toYaml | nindent 8 }}
      annotations:
        # A node reads node.toml only when it starts.
        checksum/config: {{ include "graticule.nodeToml" . | sha256sum | quote }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      serviceAccountName: {{ include "graticule.name" . }}
      automountServiceAccountToken: {{ .Values.discovery.kubernetes }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.drain.deadlineSeconds 5 }}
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
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "graticule.selector" . | nindent 14 }}
      {{- if .Values.waf.enabled }}
      initContainers:
        - {{ include "graticule.wafContainer" . | indent 10 | trim }}
      {{- end }}
      containers:
        - name: graticule
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - node
            - --config=/etc/graticule/config/node.toml
            - --set=name=$(POD_NAME)
            - --set=mesh.advertise={{ ternary "[$(POD_IP)]" "$(POD_IP)" .Values.ipv6 }}:{{ .Values.mesh.port }}
            - --set=mesh.certificate=/etc/graticule/mesh/$(POD_NAME).pem
            - --set=mesh.key=/etc/graticule/mesh/$(POD_NAME).key
          env:
            - { name: POD_NAME, valueFrom: { fieldRef: { fieldPath: metadata.name } } }
            - { name: POD_IP, valueFrom: { fieldRef: { fieldPath: status.podIP } } }
            - { name: GRATICULE_ADMIN, value: "127.0.0.1:{{ .Values.ports.admin }}" }
            {{- with .Values.extraEnv }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - { name: http, containerPort: {{ .Values.ports.http }} }
            {{- if include "graticule.https" . }}
            - { name: https, containerPort: {{ .Values.ports.https }} }
            {{- end }}
            {{- if .Values.admin.tokens }}
            - { name: admin, containerPort: {{ .Values.ports.admin }} }
            {{- end }}
            - { name: metrics, containerPort: {{ .Values.ports.metrics }} }
            - { name: mesh, containerPort: {{ .Values.mesh.port }}, protocol: UDP }
            {{- range until (int .Values.workers) }}
            - { name: worker-{{ . }}, containerPort: {{ add $.Values.mesh.port 1 . }}, protocol: UDP }
            {{- end }}
          # A new node copies the history before it listens.
          startupProbe:
            tcpSocket: { port: http }
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet: { path: {{ include "graticule.readyPath" . | quote }}, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            tcpSocket: { port: http }
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /var/lib/graticule }
            - { name: config, mountPath: /etc/graticule/config, readOnly: true }
            - { name: mesh, mountPath: /etc/graticule/mesh, readOnly: true }
            {{- if .Values.documents.configMap }}
            - { name: documents, mountPath: /etc/graticule/documents, readOnly: true }
            {{- range $directory, $_ := .Values.documents.directories }}
            - { name: documents-{{ $directory }}, mountPath: /etc/graticule/documents/{{ $directory }}, readOnly: true }
            {{- end }}
            {{- end }}
            {{- range $index, $secret := .Values.tlsSecrets }}
            - { name: tls-{{ $index }}, mountPath: /etc/graticule/tls/{{ $secret }}, readOnly: true }
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - { name: config, configMap: { name: {{ include "graticule.name" . }} } }
        - { name: mesh, secret: { secretName: {{ quote .Values.mesh.secret }}, defaultMode: 0440 } }
        {{- if .Values.documents.configMap }}
        - { name: documents, configMap: { name: {{ quote .Values.documents.configMap }} } }
        {{- range $directory, $configMap := .Values.documents.directories }}
        - { name: documents-{{ $directory }}, configMap: { name: {{ quote $configMap }} } }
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
