apiVersion: v2
name: mesh
description: What the event mesh needs once - stream, buckets and consumers in NATS, dashboards, alerts about the whole
type: application
version: 0.1.2
appVersion: 0.1.2
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: mesh-common
    version: 0.1.2
    repository: file://../mesh-common
