# The number of nodes. All nodes run mirrors, and an odd number of up to five also vote. A single node has no
# standby. Change this value instead of using `kubectl scale`, because each pod needs its own config file.
replicas: 3

# Replaces the name of the StatefulSet, from which all other names derive. Set it only at installation.
fullnameOverride: ""

image:
  # Build the image from deploy/container/Containerfile, and push it to a registry that the cluster can use.
  repository: lockstep
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

fleet:
  # The first pod creates the fleet if every pod confirms that it has none. An upgrade turns this off when a pod
  # is ready, and never turns it on again.
  bootstrap: true
  # The previous `replicas`, to confirm that you have removed the nodes before a large reduction.
  scaleDownFrom: 0
  # The number of the one Helm revision that may replace pods while some are not ready.
  unreadyAtRevision: 0
  joinToken:
    # The name of a Secret with the join secret. By default, the chart generates one at installation. Set
    # this if manifests are rendered without cluster access, because each rendering would generate a new one.
    existingSecret: ""
    key: join-token

# The listen address for other nodes, metrics and relays. Use "[::]" if pods have only IPv6 addresses.
listenAddress: 0.0.0.0
clusterDomain: cluster.local

api:
  # The API always has TLS and keys. By default, the chart generates a self-signed certificate and an admin's key. Name
  # both Secrets if manifests are rendered without cluster access. The nodes use a changed Secret without a restart.
  # The name of a Secret with the API's certificate chain in `tls.crt` and its private key in `tls.key`.
  tlsSecret: ""
  # The name of a Secret with the file from `lockstep api-key create` in `keys`.
  keysSecret: ""
  # Requires a client certificate from an authority in `ca.crt` of `tlsSecret`, in addition to a key.
  requireClientCertificate: false
  # Single sign-on beside the keys (docs/security.md). Set all three values.
  oidc:
    issuer: ""
    # One audience, or a list of them.
    audience: ""
    # Entries of the form CLAIM:VALUE=ROLE, such as groups:sre=operator.
    roles: []
  # By default the API listens on each pod's loopback address, for `kubectl port-forward`. Set this to true to
  # put it on the pod network behind a Service.
  expose: false
  # The clients that may reach an exposed API, as the `from` list of a NetworkPolicy. An empty list allows
  # everyone who has a key. The list has no effect unless the network plugin enforces policies.
  allowFrom: []

metrics:
  # The clients that may read /metrics, as the `from` list of a NetworkPolicy. An empty list allows the pods of the
  # release's namespace. The metrics need no key, and name every topic.
  allowFrom: []

relay:
  # Opens port 7783 for relays, which reach a source that accepts no inbound connection.
  enabled: false
  # The address at which relays reach a pod, such as "$(POD_NAME).relay.example.net:7783". Each node needs an
  # address of its own, so a shared load balancer does not work. The chart creates one Service for each pod,
  # with the port of this address. Point each name at its Service.
  advertise: ""
  # Use ClusterIP if your own TCP gateway forwards each address to its Service.
  serviceType: LoadBalancer
  # The annotations of those Services. $(POD_NAME) in a value is replaced by the pod's name.
  serviceAnnotations: {}
  # The clients that may reach the port, as the `from` list of a NetworkPolicy. An empty list allows everyone.
  # The port always uses TLS and requires a relay's token.
  allowFrom: []

networkPolicy:
  enabled: true

# The log filter, such as `info` or `info,actors=debug`, and the log format, `text` or `json`.
log: info
logFormat: json

# The Secrets for `file:` references in cluster configs. Each key of the Secret NAME is mounted in every pod
# as /etc/lockstep/secrets/NAME/KEY. Each new connection reads the file again.
credentials: []
# The folders and `env:PREFIX` entries that references may read, or [none]. An empty list selects
# /etc/lockstep/secrets and /etc/ssl/certs.
secretsAllow: []
# The URL prefixes of the token endpoints that cluster and link configs may name. An empty list allows none.
tokenEndpointsAllow: []
# The name of a Secret with the output of `openssl rand -base64 32` in `secret-key`. This key protects stored
# secrets in a copy of a pod's volume. By default, the chart generates one, which even outlives the release. Set this if
# manifests are rendered without cluster access.
secretKeySecret: ""
# The name of a ConfigMap with `krb5.conf`, for clusters that use Kerberos. List the keytabs' Secrets in `credentials`.
kerberosConfigMap: ""

# A Job runs `lockstep apply` after each installation and upgrade if `file` is set. It needs `api.expose`.
apply:
  # The content of the file, as a mapping or as text (`--set-file apply.file=links.yaml`).
  # file: {clusters: [...], links: [...]}

  # Deletes the clusters, links and running mirrors that the file does not list.
  prune: false
  # Promotes or fails over the mirrors whose `state` asks for it.
  stopMirrors: false
  # Confirms `acl.sync.mode: mirror`, which deletes ACLs, the end of a schema sync, and the removal of an exclusion.
  # `prune` and `stopMirrors` imply this.
  confirm: false
  # Replaces the secrets that the fleet already stores.
  updateSecrets: false
  # The name of a Secret with an API key in `key`. Creating a cluster needs the role admin. The default is the generated
  # key.
  keySecret: ""
  # The name of a Secret with the API's authority in `ca.crt`. The default suits a self-signed certificate.
  caSecret: ""
  # The name of a Secret with `tls.crt` and `tls.key`, for `api.requireClientCertificate`.
  clientCertificateSecret: ""
  # The API's address, if its certificate does not name SERVICE.NAMESPACE.svc.
  url: ""
  # The variables for `from_env` in the file.
  extraEnv: []
  # The time limit for all attempts together, including the wait for promotions.
  deadlineSeconds: 900
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 512Mi
  podAnnotations: {}
  podLabels: {}

persistence:
  # The volume for the node's data directory. A pod that starts with an empty volume is a new node.
  size: 8Gi
  # An empty value selects the cluster's default storage class.
  storageClass: ""

# The memory for records in flight, which all links of a node share. Keep it at or below half of the memory limit.
# The default is 1Gi, or half of a limit below 1Gi.
memoryMax: ""

resources:
  requests:
    cpu: 500m
    memory: 512Mi
  limits:
    memory: 2Gi

# `required` never puts two nodes on one machine, whose loss would stop both. Use `preferred` for a trial
# with fewer machines than nodes.
antiAffinity: required
# Spreads the nodes across zones where possible.
zoneSpread: true

# A majority of the voters must keep running.
podDisruptionBudget:
  maxUnavailable: 1

# A stopping node hands its partitions over, which takes up to 10 s.
terminationGracePeriodSeconds: 30

priorityClassName: ""
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}

# The pods use the namespace's default account unless `create` or `name` is set.
serviceAccount:
  create: false
  # The default for a created account is the name of the StatefulSet.
  name: ""
  # For a cloud identity, such as eks.amazonaws.com/role-arn or iam.gke.io/gcp-service-account.
  annotations: {}

# The pods meet the `restricted` security level, as user and group 10001 with a read-only root file system.
# These fields override those of each pod and each container.
podSecurityContext: {}
securityContext: {}
# Leaves out runAsUser, runAsGroup and fsGroup, for a platform that assigns them, such as OpenShift.
platformAssignsIds: false

# Further entries for the nodes' `env`, `envFrom`, `volumes` and `volumeMounts`. A reference in a cluster's config
# can read them only if `secretsAllow` permits it.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
