apiVersion: v2
name: agora
description: A replicated, fault-tolerant marketplace cluster
version: 0.2.0
appVersion: "0.1.0"
kubeVersion: ">=1.25.0-0"
