# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "payments"
image:
  repository: shop/payments
nats:
  existingSecret: payments-nats
database:
  existingSecret: payments-app
provisioning:
  service: "payments"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "What charges and refunds"
    durable_name: "payments"
    filter_subjects: ["evt.inventory.inventory_failed.v1.*","evt.inventory.inventory_failed.v2.*","evt.orders.order_cancelled.v1.*","evt.orders.order_created.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "payments"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"payments.payment_processed.v1","undone_by":"payments.refund_issued"},{"outcome":["failure"],"revision":1,"type":"payments.payment_declined.v1"},{"outcome":["undo"],"revision":1,"type":"payments.refund_issued.v1"}],"needs":{"inventory.inventory_failed.v2":"needs/payments/inventory.inventory_failed.v2.schema.json","orders.order_cancelled.v1":"needs/payments/orders.order_cancelled.v1.schema.json","orders.order_created.v1":"needs/payments/orders.order_created.v1.schema.json"},"reactions":[{"emits":["payments.payment_processed","payments.payment_declined"],"majors":[1],"on":"orders.order_created","subscriber":"charge-customer"},{"emits":["payments.refund_issued"],"lifts":[1],"majors":[2],"on":"inventory.inventory_failed","subscriber":"refund-failed-order"},{"at_most_per_key":1,"emits":["payments.refund_issued"],"majors":[1],"on":"orders.order_cancelled","subscriber":"refund-cancelled-order"}],"service":"payments"}
    personal: {"fields":["customer_id"]}
