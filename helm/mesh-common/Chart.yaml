apiVersion: v2
name: mesh-common
description: Names, security, identities, probes and guards that the charts of the event mesh share
type: library
version: 0.1.2
appVersion: 0.1.2
kubeVersion: ">=1.29.0-0"
