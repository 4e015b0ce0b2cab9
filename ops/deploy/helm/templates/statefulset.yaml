{{- $domain := include "twinmesh.domain" . }}
{{- $urls := include "twinmesh.urls" . | splitList "," }}
# Outside the pod template, so that scaling restarts no pod. Only a pod that starts with an empty volume uses the URLs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
{{- with slice $urls 3 }}
data:
  TWIND_CLUSTER_MORE_URLS: {{ join "," . | quote }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-nodes
  replicas: {{ .Values.replicas }}
  # No node is ready without a majority, so all must start together. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    {{- if .Values.manualRestarts }}
    type: OnDelete
    rollingUpdate: null
    {{- else }}
    type: RollingUpdate
    {{- end }}
  # Time for a restarted node to catch up before the next one stops.
  minReadySeconds: 15
  selector:
    matchLabels: {{- include "twinmesh.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "twinmesh.selector" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      # For the drain, and then 30 s for the last checkpoint.
      terminationGracePeriodSeconds: 75
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      affinity:
        {{- with .Values.affinity }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "twinmesh.selector" . | nindent 18 }}
        {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise each mount would make the node's keys readable by the group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: twind
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          command: [/usr/bin/twind, serve]
          envFrom:
            - configMapRef: { name: {{ .Release.Name }}-nodes }
          env:
            - name: TWIND_NODE_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            # Below the volume's root, whose owner and mode belong to Kubernetes.
            - { name: TWIND_DATA_DIR, value: /data/node }
            - { name: TWIND_MEMORY, value: {{ .Values.memory | quote }} }
            - { name: TWIND_LOG_FORMAT, value: json }
            - { name: TWIND_HTTP, value: "0.0.0.0:8080" }
            - { name: TWIND_QUIC, value: "0.0.0.0:8443" }
            - { name: TWIND_PEER, value: "0.0.0.0:9443" }
            {{- if .Values.mqtt }}
            - { name: TWIND_MQTT, value: "0.0.0.0:8883" }
            {{- end }}
            - { name: TWIND_ADVERTISE, value: {{ printf "$(TWIND_NODE_NAME).%s" (.Values.gateways.domain | default $domain) | quote }} }
            - { name: TWIND_ADVERTISE_PEER, value: "$(TWIND_NODE_NAME).{{ $domain }}:9443" }
            - { name: TWIND_TLS_CERT, value: /secret/tls.crt }
            - { name: TWIND_TLS_KEY, value: /secret/tls.key }
            - { name: TWIND_CLUSTER_URLS, value: {{ slice $urls 0 3 | join "," | quote }} }
            - { name: TWIND_CLUSTER_CA, value: /secret/ca.crt }
            - { name: TWIND_CLUSTER_TOKEN_FILE, value: /secret/admin.token }
            # For twinctl: the drain, and `kubectl exec`.
            - { name: TWINMESH_URL, value: "https://$(TWIND_NODE_NAME).{{ $domain }}:8080" }
            - { name: TWINMESH_CA, value: /secret/ca.crt }
            - { name: TWINMESH_TOKEN_FILE, value: /secret/admin.token }
            {{- with .Values.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - { name: https, containerPort: 8080 }
            - { name: gateways-udp, containerPort: 8443, protocol: UDP }
            - { name: gateways-tcp, containerPort: 8443 }
            - { name: peer, containerPort: 9443, protocol: UDP }
          # Opening a large data directory after a crash can take minutes.
          startupProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /readyz }
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                command: [/usr/bin/twinctl, node, drain]
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - name: secret
          secret:
            secretName: {{ include "twinmesh.secret" . }}
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size | quote }}
