apiVersion: v2
name: service
description: One service of the event mesh, ours or a team's, with its relay, migrations, scaling and alerts
type: application
version: 0.1.2
appVersion: 0.1.2
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: mesh-common
    version: 0.1.2
    repository: file://../mesh-common
