{{- if and .Values.api.expose .Values.api.allowFrom (not .Values.networkPolicy.enabled) }}
{{- fail "api.allowFrom has no effect without networkPolicy.enabled" }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "lockstep.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "lockstep.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: peers
      from:
        - podSelector:
            matchLabels:
              {{- include "lockstep.selector" . | nindent 14 }}
    - ports:
        - port: metrics
      from:
        {{- .Values.metrics.allowFrom | default (list (dict "podSelector" dict)) | toYaml | nindent 8 }}
    {{- if include "lockstep.acceptsRelays" . }}
    - ports:
        - port: relay
      {{- with .Values.relay.allowFrom }}
      from:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    {{- end }}
    {{- if .Values.api.expose }}
    - ports:
        - port: api
      {{- with .Values.api.allowFrom }}
      from:
        {{- toYaml . | nindent 8 }}
        {{- if ($.Values.apply).file }}
        - podSelector:
            matchLabels:
              {{- include "lockstep.applySelector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
    {{- end }}
{{- end }}
