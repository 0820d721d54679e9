# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "payments"
image:
  repository: tickets/payments
nats:
  existingSecret: payments-nats
database:
  existingSecret: payments-app
sidecar:
  of: "payments"
  migrate: [".venv/bin/python","-m","services.payments","migrate"]
  subscribers: |
    # Written by `meshctl sync` from the code of payments. Do not edit it.
    protocol = 1

    [operations.note-payment]
    only_publishes = false
    publishes = ["payments.payment_received.v1"]
    recorded = true
    route = "POST /webhooks/paid"

    [roles]
    after_end = ["payments.payment_refunded.v1"]
    rests = ["payments.checkout_opened.v1"]

    [subscribers.open-checkout]
    batch = 256
    event = "orders.payment_requested.v1"
    mode = "claim"
    publishes = ["payments.checkout_opened.v1"]
    url = "/mesh/subscribers/open-checkout"

    [subscribers.refund-late-payment]
    batch = 256
    event = "orders.payment_unneeded.v1"
    mode = "claim"
    publishes = ["payments.payment_refunded.v1"]
    url = "/mesh/subscribers/refund-late-payment"

    [subscribers.refund-tickets]
    batch = 256
    event = "seats.tickets_voided.v1"
    mode = "claim"
    publishes = ["payments.payment_refunded.v1"]
    url = "/mesh/subscribers/refund-tickets"

    [schemas]
    "payments.checkout_opened.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "payments.payment_received.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "payments.payment_refunded.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
provisioning:
  service: "payments"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of payments"
    durable_name: "payments"
    filter_subjects: ["evt.orders.payment_requested.v1.*","evt.orders.payment_unneeded.v1.*","evt.seats.tickets_voided.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "payments"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["payments.payment_received"],"name":"note-payment"}],"facts":[{"outcome":["note"],"revision":1,"type":"payments.checkout_opened.v1"},{"outcome":["effect"],"revision":1,"type":"payments.payment_received.v1","undone_by":"payments.payment_refunded"},{"outcome":["undo"],"revision":1,"type":"payments.payment_refunded.v1"}],"needs":{"orders.payment_requested.v1":"needs/payments/orders.payment_requested.v1.schema.json","orders.payment_unneeded.v1":"needs/payments/orders.payment_unneeded.v1.schema.json","seats.tickets_voided.v1":"needs/payments/seats.tickets_voided.v1.schema.json"},"reactions":[{"emits":["payments.checkout_opened"],"majors":[1],"on":"orders.payment_requested","subscriber":"open-checkout"},{"emits":["payments.payment_refunded"],"majors":[1],"on":"orders.payment_unneeded","subscriber":"refund-late-payment"},{"emits":["payments.payment_refunded"],"majors":[1],"on":"seats.tickets_voided","subscriber":"refund-tickets"}],"service":"payments"}
    personal: {"fields":["email"]}
    roles: {"after_end":["payments.payment_refunded"],"rests":["payments.checkout_opened"],"routes":{"payments/note-payment":"POST /webhooks/paid"}}
