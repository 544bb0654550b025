{{- /* These templates compare the values with the installed release. Without cluster access, `lookup` finds nothing. */ -}}

{{- /*
Yields "true" if the first pod may create a fleet. An upgrade keeps that only to repair an installation: while it is
still on, and no pod is ready.
*/ -}}
{{- define "lockstep.bootstraps" -}}
{{- $name := include "lockstep.fullname" . -}}
{{- $files := (lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-first-start" $name)).data | default dict -}}
{{- $wasOn := get $files (printf "%s-0.toml" $name) | contains "bootstrap = true" -}}
{{- $ready := ((lookup "apps/v1" "StatefulSet" .Release.Namespace $name).status).readyReplicas -}}
{{- if and .Values.fleet.bootstrap (or $wasOn (not $files)) (not $ready) }}true{{ end -}}
{{- end }}

{{- /* Yields a checksum that changes with every upgrade that may replace the pods. */ -}}
{{- define "lockstep.podChecksum" -}}
{{- $values := omit .Values "apply" "fleet" "persistence" "replicas" -}}
{{- list .Chart.Version .Chart.AppVersion .Values.fleet.joinToken $values | toJson | sha256sum -}}
{{- end }}

{{- /* Refuses an upgrade after which the nodes could not unwrap the fleet's key on their volumes. */ -}}
{{- define "lockstep.checkSecretKey" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "lockstep.fullname" .) -}}
{{- $after := include "lockstep.secretKeySecret" . -}}
{{- range ((($set.spec).template).spec).volumes -}}
{{- if eq .name "store-key" -}}
{{- $before := .secret.secretName -}}
{{- $old := get ((lookup "v1" "Secret" $.Release.Namespace $before).data | default dict) "secret-key" | b64dec -}}
{{- $new := get ((lookup "v1" "Secret" $.Release.Namespace $after).data | default dict) "secret-key" | b64dec -}}
{{- if and (not $old) (not $.Values.secretKeySecret) -}}
{{- fail (printf "the Secret %s is missing, and a generated key would not unwrap the stored secrets: restore that Secret, or name a copy in secretKeySecret" $before) -}}
{{- end -}}
{{- /* The first line that is not a comment wraps. */ -}}
{{- $wraps := regexFind "(?m)^[ \\t]*[^#\\s].*" $old | trim -}}
{{- if and (ne $wraps "none") (not (contains $wraps $new)) -}}
{{- fail (printf "secretKeySecret: the Secret %s lacks the key that wraps the stored secrets: set secretKeySecret=%s, or name a Secret that has that one's key as a further line" $after $before) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end }}

{{- /* Refuses the upgrade that first limits references, if the values add variables or files that they may read. */ -}}
{{- define "lockstep.checkReferences" -}}
{{- $set := lookup "apps/v1" "StatefulSet" .Release.Namespace (include "lockstep.fullname" .) -}}
{{- $isUnlimited := and $set (not (toJson $set.spec | contains "LOCKSTEP_SECRETS_ALLOW")) -}}
{{- if and $isUnlimited (not .Values.secretsAllow) (or .Values.extraEnv .Values.extraEnvFrom .Values.extraVolumeMounts) -}}
{{- fail "secretsAllow: this upgrade limits references, which could stop links that read extraEnv, extraEnvFrom or extraVolumeMounts: set secretsAllow to /etc/lockstep/secrets and each further folder and env:PREFIX that your configs use" -}}
{{- end -}}
{{- end }}

{{- /* Refuses an upgrade that Kubernetes would reject halfway, or that could stop a majority of the voters. */ -}}
{{- define "lockstep.checkUpgrade" -}}
{{- $name := include "lockstep.fullname" . -}}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name -}}
{{- $size := (first .spec.volumeClaimTemplates).spec.resources.requests.storage -}}
{{- if ne (include "lockstep.bytes" $size) (include "lockstep.bytes" $.Values.persistence.size) -}}
{{- fail (printf "persistence.size is %s in the StatefulSet, where Kubernetes cannot change it: enlarge each claim, run 'kubectl --namespace %s delete statefulset %s --cascade=orphan', which keeps the pods, and upgrade again" $size $.Release.Namespace $name) -}}
{{- end -}}
{{- $before := int .spec.replicas -}}
{{- $tolerated := div (sub (min $before 5) 1) 2 -}}
{{- if and (gt (sub $before $.Values.replicas) $tolerated) (ne (int $.Values.fleet.scaleDownFrom) $before) -}}
{{- fail (printf "replicas: going from %d to %d can stop a majority of the voters: run 'lockstep node drain' and 'lockstep node remove' for each node that goes, and then set fleet.scaleDownFrom=%d" $before (int $.Values.replicas) $before) -}}
{{- end -}}
{{- /* A Parallel StatefulSet replaces a ready pod without waiting for the pods with lower numbers. */ -}}
{{- $ready := int (.status).readyReplicas -}}
{{- $replacesPods := ne (get (.metadata.annotations | default dict) "checksum/pods") (include "lockstep.podChecksum" $) -}}
{{- if and $replacesPods (gt $ready 0) (lt $ready $before) (ne (int $.Values.fleet.unreadyAtRevision) (int $.Release.Revision)) -}}
{{- fail (printf "only %d of %d pods are ready, so replacing another can stop a majority of the voters: repair the pods first, or set fleet.unreadyAtRevision=%d to upgrade anyway" $ready $before (int $.Release.Revision)) -}}
{{- end -}}
{{- end -}}
{{- end }}
