apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "lockstep.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
spec:
  maxUnavailable: {{ .Values.podDisruptionBudget.maxUnavailable }}
  # A pod that is not ready does not count towards a majority, so it may be evicted from a draining machine.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels:
      {{- include "lockstep.selector" . | nindent 6 }}
