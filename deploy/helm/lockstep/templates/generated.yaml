{{- /* The Secrets that no value names. Each is generated once, and every upgrade keeps its content. */ -}}
{{- $fullname := include "lockstep.fullname" . }}
{{- if not .Values.api.tlsSecret }}
{{- $name := include "lockstep.tlsSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $service := printf "%s.%s" $fullname .Release.Namespace }}
{{- $hosts := list "localhost" $fullname $service (printf "%s.svc" $service) (printf "%s.svc.%s" $service .Values.clusterDomain) (printf "*.%s" (include "lockstep.domain" .)) }}
{{- /* Nothing renews the certificate, so it lasts ten years, like the fleet's own authority. */ -}}
{{- $certificate := genSelfSignedCert $fullname (list "127.0.0.1" "::1") $hosts 3650 }}
{{- $data = dict "tls.crt" (b64enc $certificate.Cert) "tls.key" (b64enc $certificate.Key) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
type: kubernetes.io/tls
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- if not .Values.api.keysSecret }}
{{- $name := include "lockstep.keysSecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
{{- if not $data }}
{{- $secret := printf "lks_%s" (randBytes 32 | sha256sum) }}
{{- $data = dict "key" (printf "admin:%s\n" $secret | b64enc) "keys" (printf "admin admin sha256:%s\n" (sha256sum $secret) | b64enc) }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
type: Opaque
data:
  {{- toYaml $data | nindent 2 }}
{{- end }}
{{- if not .Values.secretKeySecret }}
{{- $name := include "lockstep.secretKeySecret" . }}
{{- $data := (lookup "v1" "Secret" .Release.Namespace $name).data }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
  # The claims outlive the release, and no node starts on them without this key.
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
type: Opaque
# A rendering without cluster access generates another key, which must never replace this one.
immutable: true
data:
  {{- $data | default (dict "secret-key" (printf "%s\n" (randBytes 32) | b64enc)) | toYaml | nindent 2 }}
{{- end }}
