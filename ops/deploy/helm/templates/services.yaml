# Gives each pod a name before it is ready, which it becomes only through the other pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "twinmesh.selector" . | nindent 4 }}
  ports:
    - { name: https, port: 8080 }
    - { name: peer, port: 9443, protocol: UDP }
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "twinmesh.selector" . | nindent 4 }}
  ports:
    - { name: https, port: 8080 }
    {{- if .Values.mqtt }}
    - { name: mqtt, port: 8883 }
    - { name: mqtt-quic, port: 8883, protocol: UDP }
---
# Helm 3 patches ports by their number alone, so turning MQTT on adds only one protocol to the Service above. This one is created whole.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-mqtt
  labels: {{- include "twinmesh.selector" . | nindent 4 }}
  annotations: {{- toYaml (.Values.mqttService).annotations | nindent 4 }}
spec:
  type: {{ (.Values.mqttService).type | default "ClusterIP" }}
  selector: {{- include "twinmesh.selector" . | nindent 4 }}
  ports:
    - { name: mqtt, port: 8883 }
    - { name: mqtt-quic, port: 8883, protocol: UDP }
    {{- end }}
{{- range until (int .Values.replicas) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}-{{ . }}
  labels: {{- include "twinmesh.selector" $ | nindent 4 }}
  annotations: {{- toYaml $.Values.gateways.annotations | nindent 4 }}
spec:
  type: {{ $.Values.gateways.type }}
  {{- if ne $.Values.gateways.type "ClusterIP" }}
  # Keeps the gateways' addresses, by which the node limits floods.
  externalTrafficPolicy: Local
  {{- end }}
  # A node refuses gateways by itself while it cannot serve them. A load balancer would add its own delay to a failover.
  publishNotReadyAddresses: true
  selector:
    {{- include "twinmesh.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $.Release.Name }}-{{ . }}
  ports:
    - { name: gateways-udp, port: 8443, protocol: UDP }
    - { name: gateways-tcp, port: 8443 }
{{- end }}
