{{- if (.Values.apply).file }}
{{- $apply := .Values.apply }}
{{- $fullname := include "lockstep.fullname" . }}
{{- if not .Values.api.expose }}
{{- fail "apply.file needs api.expose, because the Job calls the API from a pod of its own" }}
{{- end }}
{{- if and .Values.api.keysSecret (not $apply.keySecret) }}
{{- fail "with apply.file, api.keysSecret needs apply.keySecret, the name of a Secret with one of those keys" }}
{{- end }}
{{- if and .Values.api.requireClientCertificate (not $apply.clientCertificateSecret) }}
{{- fail "with apply.file, api.requireClientCertificate needs apply.clientCertificateSecret" }}
{{- end }}
# The file is a Secret, because a cluster's configs can hold a password.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $fullname }}-apply-file
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
type: Opaque
data:
  links.yaml: {{ kindIs "string" $apply.file | ternary $apply.file (toYaml $apply.file) | b64enc }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $fullname }}-apply
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade
    # The Job stays until the next upgrade, because its log holds the diff.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  # The nodes may still be starting. Kubernetes waits 10 s before the first retry, and then doubles the wait.
  backoffLimit: 6
  # `apply` waits for its promotions, which do not end while a producer keeps writing.
  activeDeadlineSeconds: {{ $apply.deadlineSeconds | default 900 | int }}
  # Exit code 2 means an invalid file or a missing confirmation, which no retry fixes.
  podFailurePolicy:
    rules:
      - action: FailJob
        onExitCodes:
          containerName: apply
          operator: In
          values: [2]
        # The schema of Kubernetes 1.27 requires this field.
        onPodConditions: []
  template:
    metadata:
      labels:
        {{- include "lockstep.applySelector" . | nindent 8 }}
        {{- with $apply.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with $apply.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "lockstep.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: apply
          {{- include "lockstep.container" . | nindent 10 }}
          args:
            - apply
            - --file=/etc/lockstep/apply/links.yaml
            {{- $url := printf "https://%s.%s.svc:7780" $fullname .Release.Namespace }}
            - {{ printf "--url=%s" ($apply.url | default $url) | quote }}
            - --api-key=file:/etc/lockstep/apply/key
            - --ca-file=/etc/lockstep/apply/ca.crt
            {{- if $apply.clientCertificateSecret }}
            - --client-cert=/etc/lockstep/apply/client.crt
            - --client-key=/etc/lockstep/apply/client.key
            {{- end }}
            {{- if $apply.prune }}
            - --prune
            {{- end }}
            {{- if $apply.stopMirrors }}
            - --stop-mirrors
            {{- end }}
            {{- if $apply.updateSecrets }}
            - --update-secrets
            {{- end }}
            {{- if or $apply.prune $apply.stopMirrors $apply.confirm }}
            - --yes
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with $apply.extraEnv }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with $apply.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: files
              mountPath: /etc/lockstep/apply
              readOnly: true
      volumes:
        - name: files
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ $fullname }}-apply-file
              - secret:
                  name: {{ $apply.keySecret | default (include "lockstep.keysSecret" .) | quote }}
                  items: [{key: key, path: key}]
              - secret:
                  name: {{ $apply.caSecret | default (include "lockstep.tlsSecret" .) | quote }}
                  items: [{key: {{ empty $apply.caSecret | ternary "tls.crt" "ca.crt" }}, path: ca.crt}]
              {{- with $apply.clientCertificateSecret }}
              - secret:
                  name: {{ . | quote }}
                  items: [{key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}]
              {{- end }}
{{- end }}
