# Gives each pod a stable DNS name. This includes pods that are not ready, because nodes that start together
# must find each other.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockstep.peers" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "lockstep.selector" . | nindent 4 }}
  ports:
    - name: peers
      port: 7781
      targetPort: peers
    - name: metrics
      port: 7782
      targetPort: metrics
{{- if .Values.api.expose }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "lockstep.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "lockstep.selector" . | nindent 4 }}
  ports:
    - name: api
      port: 7780
      targetPort: api
{{- end }}
{{- if include "lockstep.acceptsRelays" . }}
{{- $type := .Values.relay.serviceType | default "LoadBalancer" }}
{{- range $ordinal := until (int .Values.replicas) }}
{{- $pod := printf "%s-%d" (include "lockstep.fullname" $) $ordinal }}
---
# A relay must return to the node that asked for a connection, so each pod has its own Service.
apiVersion: v1
kind: Service
metadata:
  name: {{ $pod }}-relay
  namespace: {{ $.Release.Namespace }}
  labels:
    {{- include "lockstep.labels" $ | nindent 4 }}
  {{- with $.Values.relay.serviceAnnotations }}
  annotations:
    {{- toYaml . | replace "$(POD_NAME)" $pod | nindent 4 }}
  {{- end }}
spec:
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  # Keep the relay's source address, which relay.allowFrom is compared with.
  externalTrafficPolicy: Local
  {{- end }}
  # A node without a Raft leader is not ready, but it may still be mirroring.
  publishNotReadyAddresses: true
  selector:
    {{- include "lockstep.selector" $ | nindent 4 }}
    statefulset.kubernetes.io/pod-name: {{ $pod }}
  ports:
    - name: relay
      port: {{ splitList ":" $.Values.relay.advertise | last }}
      targetPort: relay
{{- end }}
{{- end }}
