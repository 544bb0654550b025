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
