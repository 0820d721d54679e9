apiVersion: v2
name: mesh
description: What Sagamesh needs once - stream, buckets and consumers in NATS, dashboards, alerts about the whole
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: mesh-common
    version: 0.6.0
    repository: file://../mesh-common
