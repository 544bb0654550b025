{{- include "lockstep.checkUpgrade" . -}}
{{- include "lockstep.checkSecretKey" . -}}
{{- include "lockstep.checkReferences" . -}}
{{- include "lockstep.checkSecrets" . -}}
{{- $acceptsRelays := include "lockstep.acceptsRelays" . -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "lockstep.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "lockstep.labels" . | nindent 4 }}
  annotations:
    checksum/pods: {{ include "lockstep.podChecksum" . | quote }}
spec:
  replicas: {{ .Values.replicas }}
  serviceName: {{ include "lockstep.peers" . }}
  # Start all pods together, because after a full stop no node has a majority alone.
  podManagementPolicy: Parallel
  # Replace one pod at a time. The readiness probe waits until a pod has rejoined its fleet.
  updateStrategy:
    type: RollingUpdate
  minReadySeconds: 15
  # Keep the claims, because a volume holds a node's identity.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      {{- include "lockstep.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "lockstep.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      {{- include "lockstep.pod" . | nindent 6 }}
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "lockstep.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "lockstep.selector" . | nindent 20 }}
          {{- end }}
      {{- if .Values.zoneSpread }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "lockstep.selector" . | nindent 14 }}
      {{- end }}
      containers:
        - name: lockstep
          {{- include "lockstep.container" . | nindent 10 }}
          args: [server, --config, /etc/lockstep/lockstep.toml]
          {{- with .Values.extraEnvFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: LOCKSTEP_NODE_NAME
              value: $(POD_NAME)
            - name: LOCKSTEP_DATA_DIR
              value: /var/lib/lockstep
            - name: LOCKSTEP_LISTEN
              value: {{ printf "%s:7780" (.Values.api.expose | ternary .Values.listenAddress "127.0.0.1") | quote }}
            - name: LOCKSTEP_PEER_LISTEN
              value: {{ printf "%s:7781" .Values.listenAddress | quote }}
            - name: LOCKSTEP_METRICS_LISTEN
              value: {{ printf "%s:7782" .Values.listenAddress | quote }}
            - name: LOCKSTEP_TLS_CERT
              value: /run/secrets/api-tls/tls.crt
            - name: LOCKSTEP_TLS_KEY
              value: /run/secrets/api-tls/tls.key
            {{- if .Values.api.requireClientCertificate }}
            - name: LOCKSTEP_TLS_CLIENT_CA
              value: /run/secrets/api-tls/ca.crt
            {{- end }}
            - name: LOCKSTEP_API_KEYS_FILE
              value: /run/secrets/api-keys/keys
            {{- /* The CLI reads the next three variables under `kubectl exec`. */}}
            {{- if not .Values.api.tlsSecret }}
            - name: LOCKSTEP_URL
              value: https://localhost:7780
            - name: LOCKSTEP_CA_FILE
              value: /run/secrets/api-tls/tls.crt
            {{- end }}
            {{- if not .Values.api.keysSecret }}
            - name: LOCKSTEP_API_KEY
              value: file:/run/secrets/api-keys/key
            {{- end }}
            {{- $oidc := .Values.api.oidc | default dict }}
            {{- if or $oidc.issuer $oidc.audience $oidc.roles }}
            {{- if not (and $oidc.issuer $oidc.audience $oidc.roles) }}
            {{- fail "api.oidc needs issuer, audience and roles" }}
            {{- end }}
            - name: LOCKSTEP_OIDC_ISSUER
              value: {{ $oidc.issuer | quote }}
            - name: LOCKSTEP_OIDC_AUDIENCE
              value: {{ ternary (toJson $oidc.audience) $oidc.audience (kindIs "slice" $oidc.audience) | quote }}
            - name: LOCKSTEP_OIDC_ROLES
              value: {{ ternary (toJson $oidc.roles) (join "," $oidc.roles) (contains "," (join "" $oidc.roles)) | quote }}
            {{- end }}
            - name: LOCKSTEP_SECRETS_ALLOW
              value: {{ .Values.secretsAllow | default (list "/etc/lockstep/secrets" "/etc/ssl/certs") | join "," | quote }}
            - name: LOCKSTEP_TOKEN_ENDPOINTS_ALLOW
              value: {{ .Values.tokenEndpointsAllow | default (list "none") | join "," | quote }}
            - name: LOCKSTEP_SECRET_KEY_FILE
              value: /run/secrets/store-key/secret-key
            - name: LOCKSTEP_ADVERTISE
              value: $(POD_NAME).{{ include "lockstep.domain" . }}:7781
            {{- if $acceptsRelays }}
            - name: LOCKSTEP_RELAY_LISTEN
              value: {{ printf "%s:7783" .Values.listenAddress | quote }}
            - name: LOCKSTEP_RELAY_ADVERTISE
              value: {{ .Values.relay.advertise | quote }}
            {{- end }}
            # An image of version 0.1.0 ignores this variable, but would refuse the key in its file.
            - name: LOCKSTEP_BOOTSTRAP_PEERS
              valueFrom:
                configMapKeyRef:
                  name: {{ include "lockstep.fullname" . }}-first-start
                  key: bootstrap-peers
                  optional: true
            - name: LOCKSTEP_JOIN_TOKEN_FILE
              value: /run/secrets/lockstep/join-token
            - name: LOCKSTEP_LOG
              value: {{ .Values.log | quote }}
            - name: LOCKSTEP_MEMORY_MAX
              value: {{ include "lockstep.memoryMax" . | quote }}
            - name: LOCKSTEP_LOG_FORMAT
              value: {{ .Values.logFormat }}
            {{- if .Values.kerberosConfigMap }}
            - name: KRB5_CONFIG
              value: /etc/lockstep/kerberos/krb5.conf
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- if .Values.api.expose }}
            - name: api
              containerPort: 7780
            {{- end }}
            - name: peers
              containerPort: 7781
            - name: metrics
              containerPort: 7782
            {{- if $acceptsRelays }}
            - name: relay
              containerPort: 7783
            {{- end }}
          # Allow five minutes for opening the store on a slow volume.
          startupProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 5
            failureThreshold: 60
          livenessProbe:
            httpGet:
              path: /healthz
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz?member=true
              port: metrics
            periodSeconds: 5
            timeoutSeconds: 5
          {{- with .Values.resources }}
          resources:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          volumeMounts:
            - name: data
              mountPath: /var/lib/lockstep
            - name: first-start
              mountPath: /etc/lockstep/lockstep.toml
              subPathExpr: $(POD_NAME).toml
              readOnly: true
            - name: join-token
              mountPath: /run/secrets/lockstep
              readOnly: true
            # Kubernetes updates a mounted Secret only if the mount has no subPath.
            - name: api-tls
              mountPath: /run/secrets/api-tls
              readOnly: true
            - name: api-keys
              mountPath: /run/secrets/api-keys
              readOnly: true
            - name: store-key
              mountPath: /run/secrets/store-key
              readOnly: true
            {{- range .Values.credentials }}
            - name: {{ include "lockstep.credentialVolume" . }}
              mountPath: /etc/lockstep/secrets/{{ . }}
              readOnly: true
            {{- end }}
            {{- if .Values.kerberosConfigMap }}
            - name: kerberos
              mountPath: /etc/lockstep/kerberos
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: first-start
          configMap:
            name: {{ include "lockstep.fullname" . }}-first-start
        - name: join-token
          secret:
            secretName: {{ include "lockstep.joinSecret" . }}
            defaultMode: 0440
            items:
              - key: {{ .Values.fleet.joinToken.key }}
                path: join-token
        - name: api-tls
          secret:
            secretName: {{ include "lockstep.tlsSecret" . | quote }}
            defaultMode: 0440
            items:
              - key: tls.crt
                path: tls.crt
              - key: tls.key
                path: tls.key
              {{- if .Values.api.requireClientCertificate }}
              - key: ca.crt
                path: ca.crt
              {{- end }}
        - name: api-keys
          secret:
            secretName: {{ include "lockstep.keysSecret" . | quote }}
            defaultMode: 0440
            items:
              - key: keys
                path: keys
              {{- if not .Values.api.keysSecret }}
              - key: key
                path: key
              {{- end }}
        - name: store-key
          secret:
            secretName: {{ include "lockstep.secretKeySecret" . | quote }}
            defaultMode: 0440
            items:
              - key: secret-key
                path: secret-key
        {{- range .Values.credentials }}
        - name: {{ include "lockstep.credentialVolume" . }}
          secret:
            secretName: {{ . | quote }}
            defaultMode: 0440
        {{- end }}
        {{- with .Values.kerberosConfigMap }}
        - name: kerberos
          configMap:
            name: {{ . | quote }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    # Kubernetes adds these two fields, and Argo CD's server-side apply compares a template as a whole.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
        labels:
          {{- include "lockstep.selector" . | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
