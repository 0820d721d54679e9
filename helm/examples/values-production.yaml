# The shop in production, with the NATS servers of the chart `mesh`.
# The database Secrets are those of postgres-cluster.yaml; `meshctl secrets create` makes the others.
global:
  defaultSecrets: true
mesh:
  server: { enabled: true, minNodes: 3, storage: 20Gi }
  toolbox: { enabled: true }
  networkPolicy: { enabled: true }
  provisioning: { without: [] }
orders:
  database:
    existingSecret: orders-database
    migration: { existingSecret: orders-db-app }
    tls: { mode: verify-full, caSecret: orders-db-ca }
  networkPolicy:
    enabled: true
    httpFrom: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: gateway } } }]
payments:
  database:
    existingSecret: payments-database
    migration: { existingSecret: payments-db-app }
    tls: { mode: verify-full, caSecret: payments-db-ca }
  networkPolicy:
    enabled: true
    httpFrom: [{ podSelector: { matchLabels: { app.kubernetes.io/name: back-office } } }]
  extraEnvFrom: [{ secretRef: { name: payments-env } }]
inventory:
  database:
    existingSecret: inventory-database
    migration: { existingSecret: inventory-db-app }
    tls: { mode: verify-full, caSecret: inventory-db-ca }
  networkPolicy:
    enabled: true
    httpFrom: [{ podSelector: { matchLabels: { app.kubernetes.io/name: warehouse } } }]
  extraEnvFrom: [{ secretRef: { name: inventory-env } }]
notifications:
  enabled: true
  networkPolicy:
    enabled: true
    extraEgress: [{ ports: [{ port: 465, protocol: TCP }] }] # the mail server
  extraEnvFrom: [{ secretRef: { name: notifications-env } }]
  extraEnv:
    - { name: NOTIFICATIONS_FROM, value: The shop <shop@example.org> }
    - { name: NOTIFICATIONS_CUSTOMER_DOMAIN, value: customers.example.org }
