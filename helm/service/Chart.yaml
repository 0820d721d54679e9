apiVersion: v2
name: service
description: One service of Sagamesh, ours or a team's, with its relay, migrations, scaling and alerts
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: mesh-common
    version: 0.6.0
    repository: file://../mesh-common
