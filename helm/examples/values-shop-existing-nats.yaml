# The shop on existing servers, with monitoring and network policies. Each service has three Secrets: its NATS credentials, its database
# URL, and the URL of the tables' owner. The databases are those of postgres-cluster.yaml. It needs the Prometheus operator, and a network
# that enforces policies.
#
# Your NATS needs JetStream with `sync_interval: always`, and the mesh's users. The chart `mesh` renders those from the output of
# `meshctl nats keys`, with `authorization.accounts=separate` for a new mesh.
global:
  nats:
    url: nats://nats.nats.svc:4222
mesh:
  nats:
    existingSecret: operator-nats
  provisioning:
    streamReplicas: 3
    # 16 of each server's 20 GiB in values-nats-official.yaml. Beyond that, events wait in their outboxes.
    maxBytes: 17179869184
    # Notifications is installed as well.
    without: []
  networkPolicy:
    enabled: true
  dashboards:
    enabled: true
  metrics:
    # Shared by everything that is monitored: the switch, and the labels that Prometheus selects by.
    prometheusRule: &watched
      enabled: true
      labels:
        release: prometheus
orders:
  nats:
    existingSecret: orders-nats
  database:
    existingSecret: orders-database
    migration:
      existingSecret: orders-db-app
    tls:
      mode: verify-full
      caSecret: orders-db-ca
  networkPolicy:
    enabled: true
    # The gateway that authenticates your customers.
    httpFrom:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: gateway
    metricsFrom: &prometheus
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: monitoring
  metrics: &metrics
    serviceMonitor: *watched
    prometheusRule: *watched
payments:
  nats:
    existingSecret: payments-nats
  database:
    existingSecret: payments-database
    migration:
      existingSecret: payments-db-app
    tls:
      mode: verify-full
      caSecret: payments-db-ca
  networkPolicy:
    enabled: true
    # The back office only: a deposit creates money.
    httpFrom:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: back-office
    metricsFrom: *prometheus
  metrics: *metrics
  # A policy opens the whole port. The token keeps other peers, such as Prometheus, from making deposits.
  extraEnv:
    - name: PAYMENTS_API_TOKEN
      valueFrom:
        secretKeyRef:
          name: api-tokens
          key: payments
inventory:
  nats:
    existingSecret: inventory-nats
  database:
    existingSecret: inventory-database
    migration:
      existingSecret: inventory-db-app
    tls:
      mode: verify-full
      caSecret: inventory-db-ca
  networkPolicy:
    enabled: true
    # The warehouse.
    httpFrom:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: warehouse
    metricsFrom: *prometheus
  metrics: *metrics
  # A policy opens the whole port. The token keeps other peers, such as Prometheus, from changing the stock.
  extraEnv:
    - name: INVENTORY_API_TOKEN
      valueFrom:
        secretKeyRef:
          name: api-tokens
          key: inventory
notifications:
  enabled: true
  nats:
    existingSecret: notifications-nats
  networkPolicy:
    enabled: true
    # It serves only metrics.
    httpFrom: *prometheus
    # The port of the mail server: 465 for smtps://, 587 for smtp://, unless the address says another one.
    extraEgress:
      - ports:
          - port: 465
            protocol: TCP
  metrics: *metrics
  extraEnv:
    - name: NOTIFICATIONS_SMTP_URL
      valueFrom:
        secretKeyRef:
          name: notifications-smtp
          key: url
    - name: NOTIFICATIONS_FROM
      value: The shop <shop@example.org>
    - name: NOTIFICATIONS_CUSTOMER_DOMAIN
      value: customers.example.org
