# Add this to values-production.yaml, for a kube-prometheus-stack that is the release `prometheus` in the namespace `monitoring`.
mesh:
  dashboards: { enabled: true }
  metrics:
    prometheusRule: &watched { enabled: true, labels: { release: prometheus } }
orders: &service
  metrics: { serviceMonitor: *watched, prometheusRule: *watched }
  networkPolicy:
    metricsFrom: [{ namespaceSelector: { matchLabels: { kubernetes.io/metadata.name: monitoring } } }]
payments: *service
inventory: *service
notifications: *service
