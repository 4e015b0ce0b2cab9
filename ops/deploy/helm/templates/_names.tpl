{{/* Selects the release's pods. */}}
{{- define "twinmesh.selector" -}}
app.kubernetes.io/name: twinmesh
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* The DNS suffix of the pods. It leaves the cluster's domain to the pods' search list. */}}
{{- define "twinmesh.domain" -}}
{{ .Release.Name }}-nodes.{{ .Release.Namespace }}.svc
{{- end }}

{{- define "twinmesh.secret" -}}
{{ .Values.existingSecret | default .Release.Name }}
{{- end }}

{{/* The REST URLs of all pods, separated by commas. */}}
{{- define "twinmesh.urls" -}}
{{- range until (int .Values.replicas) }}{{ if . }},{{ end }}https://{{ $.Release.Name }}-{{ . }}.{{ include "twinmesh.domain" $ }}:8080{{ end }}
{{- end }}
