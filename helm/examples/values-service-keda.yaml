# A service with everything that is asked of it in production. The database is that of postgres-cluster.yaml. It needs KEDA and the
# Prometheus operator.
image:
  repository: sagamesh/orders
nats:
  url: nats://nats.nats.svc:4222
  existingSecret: orders-nats
database:
  existingSecret: orders-database
  migration:
    # The role that owns the tables. CloudNativePG makes this Secret.
    existingSecret: orders-db-app
  tls:
    mode: verify-full
    caSecret: orders-db-ca
relay:
  mode: deployment
autoscaling:
  mode: keda
  minReplicas: 2
  # 21 connections each, and as many for each relay: with one more of both during a rollout 210. `max_connections` has to allow them.
  maxReplicas: 6
  keda:
    monitoringEndpoint: nats-headless.nats.svc:8222
    durable: orders
networkPolicy:
  enabled: true
  # The gateway that authenticates your customers. Without this, every pod of the namespace may place orders.
  httpFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: gateway
  metricsFrom:
    - namespaceSelector:
        matchLabels:
          kubernetes.io/metadata.name: monitoring
metrics:
  serviceMonitor:
    enabled: true
    labels:
      release: prometheus
  prometheusRule:
    enabled: true
    labels:
      release: prometheus
config:
  otlpEndpoint: http://collector.monitoring.svc:4318
