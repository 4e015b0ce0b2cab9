{{- if (.Values.backup).destination }}
{{- $isFolder := hasPrefix "/" .Values.backup.destination }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ .Release.Name }}-backup
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
spec:
  schedule: {{ .Values.backup.schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      activeDeadlineSeconds: 21600
      # Without the nodes' labels, by which the Services would select the pod.
      template:
        spec:
          restartPolicy: Never
          automountServiceAccountToken: false
          enableServiceLinks: false
          imagePullSecrets: {{- toYaml .Values.image.pullSecrets | nindent 12 }}
          nodeSelector: {{- toYaml .Values.nodeSelector | nindent 12 }}
          tolerations: {{- toYaml .Values.tolerations | nindent 12 }}
          securityContext:
            runAsNonRoot: true
            runAsUser: 65532
            runAsGroup: 65532
            fsGroup: 65532
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
              command: [/usr/bin/twinctl, backup, {{ .Values.backup.destination | quote }}, --keep, {{ int .Values.backup.keep | quote }}]
              env:
                - { name: TWINMESH_URL, value: "https://{{ .Release.Name }}.{{ .Release.Namespace }}.svc:8080" }
                - { name: TWINMESH_CA, value: /secret/ca.crt }
                - { name: TWINMESH_TOKEN_FILE, value: /secret/admin.token }
                {{- with .Values.backup.env }}
                {{- toYaml . | nindent 16 }}
                {{- end }}
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: secret, mountPath: /secret, readOnly: true }
                {{- if $isFolder }}
                - { name: backup, mountPath: /backup }
                {{- end }}
          volumes:
            - name: secret
              secret:
                secretName: {{ include "twinmesh.secret" . }}
                defaultMode: 0440
                items: [{ key: ca.crt, path: ca.crt }, { key: admin.token, path: admin.token }]
            {{- if $isFolder }}
            - name: backup
              persistentVolumeClaim: { claimName: {{ required "a folder as backup.destination needs backup.claim" .Values.backup.claim | quote }} }
            {{- end }}
{{- end }}
