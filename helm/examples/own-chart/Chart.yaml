apiVersion: v2
name: trips
description: A team's own chart, with the sidecar and the Jobs of Sagamesh
version: 1.0.0
dependencies:
  - name: mesh-common
    version: "*"
