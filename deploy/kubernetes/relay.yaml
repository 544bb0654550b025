# Two relay processes for a Kubernetes cluster at the source's site. Create the Secret, and edit the image and
# the addresses first, as described in docs/deploy.md.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lockstep-relay
  labels:
    app.kubernetes.io/name: lockstep-relay
spec:
  replicas: 2
  # A relay opens no port, so it has no probe. The delay lets a new pod connect before an old one stops.
  minReadySeconds: 10
  strategy:
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      app.kubernetes.io/name: lockstep-relay
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockstep-relay
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile:
          type: RuntimeDefault
      # A strict rule would block an update where only two machines exist.
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: lockstep-relay
      containers:
        - name: relay
          image: lockstep:0.6.0-dev
          args: [relay, run, --token, "file:/run/secrets/relay/token"]
          env:
            # The relay addresses of some nodes, as `lockstep relay create` prints them.
            - name: LOCKSTEP_RELAY_CONNECT
              value: lockstep-0.relay.example.net:7783,lockstep-1.relay.example.net:7783
            # The only addresses that the fleet may reach: the bootstrap address and every broker.
            - name: LOCKSTEP_RELAY_ALLOW
              value: kafka-1.internal:9093,kafka-2.internal:9093,kafka-3.internal:9093
            - name: LOCKSTEP_LOG_FORMAT
              value: json
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests:
              cpu: 250m
              memory: 64Mi
            # The kernel's socket buffers count towards this limit.
            limits:
              memory: 512Mi
          volumeMounts:
            - name: token
              mountPath: /run/secrets/relay
              readOnly: true
      volumes:
        - name: token
          secret:
            secretName: lockstep-relay
            defaultMode: 0440
            items:
              - key: token
                path: token
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: lockstep-relay
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: lockstep-relay
---
# Nothing needs to connect to a relay.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep-relay
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: lockstep-relay
  policyTypes: [Ingress]
