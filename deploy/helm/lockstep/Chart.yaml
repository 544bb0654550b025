apiVersion: v2
name: lockstep
description: A fleet of Lockstep nodes, which mirror topics between Apache Kafka clusters byte by byte
type: application
version: 0.6.0-dev
appVersion: 0.6.0-dev
# Kubernetes 1.27 enables the unhealthy pod eviction policy and the claim retention policy by default.
kubeVersion: ">=1.27.0-0"
