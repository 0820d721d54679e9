apiVersion: v2
name: shop
description: The reference system of Sagamesh - orders, payments, inventory, notifications - and the mesh that it needs
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.29.0-0"
dependencies:
  - name: mesh
    version: 0.6.0
    repository: file://../mesh
    condition: mesh.enabled
  - name: service
    alias: orders
    version: 0.6.0
    repository: file://../service
    condition: orders.enabled
  - name: service
    alias: payments
    version: 0.6.0
    repository: file://../service
    condition: payments.enabled
  - name: service
    alias: inventory
    version: 0.6.0
    repository: file://../service
    condition: inventory.enabled
  - name: service
    alias: notifications
    version: 0.6.0
    repository: file://../service
    condition: notifications.enabled
