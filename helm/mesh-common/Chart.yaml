apiVersion: v2
name: mesh-common
description: Names, security, identities, probes and guards that the charts of Sagamesh share
type: library
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
