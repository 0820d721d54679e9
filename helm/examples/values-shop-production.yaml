# The shop on servers that are there: watched, and open to those alone who are named. Each service has a Secret with its credentials of
# NATS, one with the address of its database, and one with that of the role that owns the tables. The databases are those of
# postgres-cluster.yaml. It needs the Prometheus operator, and a network that enforces policies.
global:
  nats:
    url: nats://nats.nats.svc:4222
mesh:
  nats:
    existingSecret: operator-nats
  provisioning:
    streamReplicas: 3
    # 16 of the 20 GiB that each server of values-nats-official.yaml has. Beyond them facts wait in their outboxes.
    maxBytes: 17179869184
    # Notifications is installed as well.
    without: []
  networkPolicy:
    enabled: true
  dashboards:
    enabled: true
  metrics:
    # Here for everything that is watched: whether it is, and the labels by which Prometheus finds what it reads.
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
    # What authenticates your customers.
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
    # Who has taken the money: a deposit is money.
    httpFrom:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: back-office
    metricsFrom: *prometheus
  metrics: *metrics
  # A policy knows no paths. This keeps everybody else who is let in, Prometheus too, from deposits.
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
    # Who has counted the goods.
    httpFrom:
      - podSelector:
          matchLabels:
            app.kubernetes.io/name: warehouse
    metricsFrom: *prometheus
  metrics: *metrics
  # A policy knows no paths. This keeps everybody else who is let in, Prometheus too, from changing the stock.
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
    # It answers with metrics alone.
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
