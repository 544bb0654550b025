apiVersion: v2
name: lockstep
description: A fleet of Lockstep nodes, which mirror topics between Apache Kafka clusters byte by byte
type: application
version: 0.5.0
appVersion: 0.5.0
# Kubernetes 1.27 enables the unhealthy pod eviction policy and the claim retention policy by default.
kubeVersion: ">=1.27.0-0"
