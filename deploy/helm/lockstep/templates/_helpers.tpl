{{- define "lockstep.fullname" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- /* A name has at most 63 characters. Leave room for the suffixes of pods and Services. */ -}}
{{- $name | trunc 48 | trimSuffix "-" -}}
{{- end }}

{{- define "lockstep.selector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "lockstep.labels" -}}
{{ include "lockstep.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "lockstep.peers" -}}
{{ include "lockstep.fullname" . }}-peers
{{- end }}

{{- define "lockstep.joinSecret" -}}
{{ .Values.fleet.joinToken.existingSecret | default (printf "%s-join" (include "lockstep.fullname" .)) }}
{{- end }}

{{- /* The DNS domain of the pods. A pod's stable name is its own name followed by this domain. */ -}}
{{- define "lockstep.domain" -}}
{{ include "lockstep.peers" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- /*
Yields "true" if the API has TLS and keys, and nothing otherwise. Only the values decide, so that an upgrade
never changes how existing clients connect. With --reuse-values, these values can be missing.
*/ -}}
{{- define "lockstep.protected" -}}
{{- $api := .Values.api -}}
{{- if ne (empty $api.tlsSecret) (empty $api.keysSecret) -}}
{{- fail "api.tlsSecret and api.keysSecret must be set together: see deploy/README.md" -}}
{{- end -}}
{{- if and $api.requireClientCertificate (not $api.tlsSecret) -}}
{{- fail "api.requireClientCertificate needs api.tlsSecret and api.keysSecret" -}}
{{- end -}}
{{- range compact (list $api.tlsSecret $api.keysSecret .Values.secretKeySecret) -}}
{{- if has . ($.Values.credentials | default list) -}}
{{- fail (printf "credentials must not list %s, because a cluster config could then read the node's own keys" .) -}}
{{- end -}}
{{- end -}}
{{- if $api.tlsSecret }}true{{ end -}}
{{- end }}

{{- /* Yields "true" if the nodes accept relays, and nothing otherwise. With --reuse-values, `relay` can be missing. */ -}}
{{- define "lockstep.acceptsRelays" -}}
{{- $relay := .Values.relay | default dict -}}
{{- if $relay.enabled -}}
{{- if not (contains "$(POD_NAME)" ($relay.advertise | default "")) -}}
{{- fail "relay.advertise must contain $(POD_NAME), as in $(POD_NAME).relay.example.net:7783, because each node needs an address of its own" -}}
{{- end -}}
{{- if and $relay.allowFrom (not .Values.networkPolicy.enabled) -}}
{{- fail "relay.allowFrom has no effect without networkPolicy.enabled" -}}
{{- end -}}
true
{{- end -}}
{{- end }}
