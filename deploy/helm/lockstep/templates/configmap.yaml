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
{{- $addresses := list }}
{{- range until (int .Values.replicas) }}
  {{- $addresses = append $addresses (printf "%s-%d.%s:7781" $fullname . $domain) }}
{{- end }}
{{- if rest $addresses }}
  bootstrap-peers: {{ join "," $addresses | quote }}
{{- end }}
{{- range $ordinal, $own := $addresses }}
  {{ $fullname }}-{{ $ordinal }}.toml: |
  {{- if and (eq $ordinal 0) (include "lockstep.bootstraps" $) }}
    bootstrap = true
  {{- else }}
    join = {{ without $addresses $own | toJson }}
  {{- end }}
{{- end }}
