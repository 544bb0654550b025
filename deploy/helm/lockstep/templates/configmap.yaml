# Each pod has its own file with the settings for its first start. Later starts ignore these settings, so a
# change here restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "lockstep.fullname" . }}-first-start
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
data:
{{- $fullname := include "lockstep.fullname" . }}
{{- $domain := include "lockstep.domain" . }}
{{- $replicas := int .Values.replicas }}
{{- range $own := until $replicas }}
  {{ $fullname }}-{{ $own }}.toml: |
  {{- if and $.Values.fleet.bootstrap (eq $own 0) }}
    bootstrap = true
  {{- else }}
    {{- $others := list }}
    {{- range $other := until $replicas }}
      {{- if ne $own $other }}
        {{- $others = append $others (printf "%s-%d.%s:7781" $fullname $other $domain) }}
      {{- end }}
    {{- end }}
    join = {{ $others | toJson }}
  {{- end }}
{{- end }}
