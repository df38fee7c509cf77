apiVersion: v2
name: varve
description: Horizontally scalable long-term storage for Prometheus, backed by object storage
type: application
version: 0.3.0
appVersion: 0.3.0
# 1.30 is the first version with sleep hooks, which pods use to wait for removal from the Service.
kubeVersion: ">=1.30.0-0"
