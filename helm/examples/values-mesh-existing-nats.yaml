# The platform on a NATS cluster of three, with a team's consumer. It needs the Prometheus operator.
nats:
  url: nats://nats.nats.svc:4222
  existingSecret: operator-nats
provisioning:
  streamReplicas: 3
  # 16 of each server's 20 GiB in values-nats-official.yaml. Beyond that, events wait in their outboxes.
  maxBytes: 17179869184
  consumers:
    loyalty:
      description: What gives and takes points
      # It also awards points for the payments that the stream still holds.
      deliver_policy: all
      filter_subjects:
        - evt.payments.payment_processed.*.*
        - evt.payments.refund_issued.*.*
dashboards:
  enabled: true
metrics:
  prometheusRule:
    enabled: true
    labels:
      release: prometheus
    # The shop's, and that of the team.
    servicesIn: [shop, loyalty]
