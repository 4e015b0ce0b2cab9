{{- $current := lookup "apps/v1" "StatefulSet" .Release.Namespace .Release.Name }}
{{- $replicas := int .Values.replicas }}
{{- $shrinks := or (not $current) (gt (int (dig "spec" "replicas" 0 $current)) $replicas) }}
{{- /* Without pods there is no majority to protect. Readiness proves nothing, since no pod is ready during an election. */}}
{{- $restarts := and (dig "status" "replicas" 0 $current) (not .Values.manualRestarts) }}
{{- if and .Release.IsUpgrade (or $shrinks $restarts) }}
# Kubernetes restarts and removes pods without regard for majorities, and a preStop hook cannot refuse. If this Job fails, Helm applies nothing.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ .Release.Name }}-prepare
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 0
  activeDeadlineSeconds: {{ .Values.prepareSeconds | default 290 | int }}
  # Without the nodes' labels, by which the Services would select the pod.
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      enableServiceLinks: false
      imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 8 }}
      nodeSelector: {{- toYaml .Values.nodeSelector | nindent 8 }}
      tolerations: {{- toYaml .Values.tolerations | nindent 8 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: prepare
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          command:
            - /usr/bin/twinctl
            - cluster
            - prepare
            {{- range until 16 | reverse }}
            {{- if ge . $replicas }}
            - --remove={{ $.Release.Name }}-{{ . }}
            {{- else if not $.Values.manualRestarts }}
            - --restart={{ $.Release.Name }}-{{ . }}
            {{- end }}
            {{- end }}
          env:
            - { name: TWINMESH_URL, value: {{ include "twinmesh.urls" . | quote }} }
            - { name: TWINMESH_CA, value: /secret/ca.crt }
            - { name: TWINMESH_TOKEN_FILE, value: /secret/admin.token }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secret, mountPath: /secret, readOnly: true }
      volumes:
        - name: secret
          secret:
            secretName: {{ include "twinmesh.secret" . }}
            defaultMode: 0440
            items: [{ key: ca.crt, path: ca.crt }, { key: admin.token, path: admin.token }]
{{- end }}
