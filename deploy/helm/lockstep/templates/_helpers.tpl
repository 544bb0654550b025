{{- define "lockstep.fullname" -}}
{{- $name := contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) -}}
{{- /* A name has at most 63 characters. Leave room for the suffixes of pods and Services. */ -}}
{{- .Values.fullnameOverride | default $name | lower | trunc 48 | trimSuffix "-" -}}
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

{{- /* These three yield the name of a Secret, which generated.yaml provides unless a value names it. */ -}}
{{- define "lockstep.tlsSecret" -}}
{{ .Values.api.tlsSecret | default (printf "%s-generated-tls" (include "lockstep.fullname" .)) }}
{{- end }}

{{- define "lockstep.keysSecret" -}}
{{ .Values.api.keysSecret | default (printf "%s-generated-api-key" (include "lockstep.fullname" .)) }}
{{- end }}

{{- define "lockstep.secretKeySecret" -}}
{{ .Values.secretKeySecret | default (printf "%s-generated-secret-key" (include "lockstep.fullname" .)) }}
{{- end }}

{{- /* Refuses Secrets that do not fit together. With --reuse-values, these values can be missing. */ -}}
{{- define "lockstep.checkSecrets" -}}
{{- if and .Values.api.requireClientCertificate (not .Values.api.tlsSecret) -}}
{{- fail "api.requireClientCertificate needs api.tlsSecret, with the clients' authority in ca.crt" -}}
{{- end -}}
{{- $own := list (include "lockstep.tlsSecret" .) (include "lockstep.keysSecret" .) (include "lockstep.secretKeySecret" .) -}}
{{- range concat $own (list (.Values.apply).keySecret (.Values.apply).clientCertificateSecret) | compact -}}
{{- if has . ($.Values.credentials | default list) -}}
{{- fail (printf "credentials must not list %s, because a cluster config could then read the node's own keys" .) -}}
{{- end -}}
{{- end -}}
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

{{- /* Yields the name of the pods' service account, or nothing for the namespace's default. */ -}}
{{- define "lockstep.serviceAccount" -}}
{{- $account := .Values.serviceAccount | default dict -}}
{{- if $account.name }}{{ $account.name }}{{ else if $account.create }}{{ include "lockstep.fullname" . }}{{ end -}}
{{- end }}

{{- /* The settings that the pods of the nodes and of the Job share. With --reuse-values, the defaults can be missing. */ -}}
{{- define "lockstep.pod" -}}
# Lockstep never calls the Kubernetes API. A cloud identity brings its own token.
automountServiceAccountToken: false
enableServiceLinks: false
{{- with include "lockstep.serviceAccount" . }}
serviceAccountName: {{ . | quote }}
{{- end }}
{{- $context := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- if not .Values.platformAssignsIds }}
{{- $context = merge $context (dict "runAsUser" 10001 "runAsGroup" 10001 "fsGroup" 10001) }}
{{- end }}
securityContext:
  {{- mergeOverwrite $context (.Values.podSecurityContext | default dict) | toYaml | nindent 2 }}
{{- range $key := list "imagePullSecrets" "priorityClassName" "nodeSelector" "tolerations" }}
{{- with get $.Values $key }}
{{ dict $key . | toYaml }}
{{- end }}
{{- end }}
{{- end }}

{{- define "lockstep.container" -}}
image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
imagePullPolicy: {{ .Values.image.pullPolicy }}
{{- $context := dict "allowPrivilegeEscalation" false "readOnlyRootFilesystem" true "capabilities" (dict "drop" (list "ALL")) }}
securityContext:
  {{- mergeOverwrite $context (.Values.securityContext | default dict) | toYaml | nindent 2 }}
{{- end }}

{{- /* The labels of the Job's pod. The Services and the disruption budget must not select that pod. */ -}}
{{- define "lockstep.applySelector" -}}
app.kubernetes.io/name: {{ .Chart.Name }}-apply
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- /* Yields the volume name for a Secret in `credentials`. A volume name has no dot and at most 63 characters. */ -}}
{{- define "lockstep.credentialVolume" -}}
{{- if or (contains "." .) (gt (len .) 56) -}}
secret-{{ replace "." "-" . | trunc 45 }}-{{ sha256sum . | trunc 10 }}
{{- else -}}
secret-{{ . }}
{{- end -}}
{{- end }}

{{- /* Yields the bytes of a quantity such as 1.5Gi, 500M or 1e9. */ -}}
{{- define "lockstep.bytes" -}}
{{- $text := toString . | trimSuffix "B" -}}
{{- $unit := regexFind "[A-Za-z]*$" $text -}}
{{- $units := dict "m" 1e-3 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- mulf (trimSuffix $unit $text) (get $units $unit | default 1) | int64 -}}
{{- end }}

{{- define "lockstep.memoryMax" -}}
{{- $size := .Values.memoryMax | default "1Gi" -}}
{{- $limit := ((.Values.resources).limits).memory | default 0 -}}
{{- $bytes := include "lockstep.bytes" $limit | int64 -}}
{{- if or (not $bytes) (ge $bytes (include "lockstep.bytes" $size | int64)) -}}
{{ $size }}
{{- else if .Values.memoryMax -}}
{{- fail (printf "memoryMax (%s) exceeds resources.limits.memory (%v), so a node under load would be killed: set memoryMax to at most half of the limit" $size $limit) -}}
{{- else -}}
{{ div $bytes 2097152 }}Mi
{{- end -}}
{{- end }}
