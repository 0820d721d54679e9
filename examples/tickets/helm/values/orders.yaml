# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "orders"
image:
  repository: tickets/orders
nats:
  existingSecret: orders-nats
database:
  existingSecret: orders-app
sidecar:
  of: "orders"
  migrate: [".venv/bin/python","-m","services.orders","migrate"]
  subscribers: |
    # Written by `meshctl sync` from the code of orders. Do not edit it.
    protocol = 1

    [operations.approve-order]
    only_publishes = true
    publishes = ["orders.order_approved.v1"]
    recorded = true
    route = "POST /orders/{order_id}/approve"

    [operations.cancel-order]
    only_publishes = true
    publishes = ["orders.cancellation_requested.v1"]
    recorded = true
    route = "POST /orders/{order_id}/cancel"

    [operations.place-order]
    only_publishes = true
    personal = ["email"]
    publishes = ["orders.order_placed.v1"]
    recorded = true
    route = "POST /orders"

    [roles]
    after_end = ["orders.payment_unneeded.v1"]
    rests = ["orders.approval_requested.v1"]

    [[roles.offered]]
    event = "orders.cancellation_requested.v1"
    key = "order_id"
    older_majors = []
    revision = 1

    [sagas.order]
    version = 1

    [sagas.order.steps.order-on-cancellation-requested]
    batch = 256
    event = "orders.cancellation_requested.v1"
    publishes = ["orders.order_cancelled.v1"]

    [sagas.order.steps.order-on-order-approved]
    batch = 256
    event = "orders.order_approved.v1"
    publishes = ["orders.payment_requested.v1"]

    [sagas.order.steps.order-on-order-expired]
    batch = 256
    event = "orders.order_expired.v1"
    publishes = ["orders.order_cancelled.v1"]

    [sagas.order.steps.order-on-order-placed]
    batch = 256
    event = "orders.order_placed.v1"
    publishes = ["orders.order_expired.v1"]

    [sagas.order.steps.order-on-payment-received]
    batch = 256
    event = "payments.payment_received.v1"
    publishes = ["orders.order_confirmed.v1", "orders.payment_unneeded.v1"]

    [sagas.order.steps.order-on-seats-held]
    batch = 256
    event = "seats.seats_held.v1"
    publishes = ["orders.approval_requested.v1", "orders.payment_requested.v1"]

    [sagas.order.steps.order-on-sold-out]
    batch = 256
    event = "seats.sold_out.v1"
    publishes = ["orders.order_cancelled.v1"]

    [subscribers.join-waiting-list]
    batch = 256
    event = "seats.sold_out.v1"
    mode = "claim"
    url = "/mesh/subscribers/join-waiting-list"

    [subscribers.serve-waiting-list]
    batch = 256
    event = "seats.seats_released.v1"
    mode = "claim"
    publishes = ["orders.order_placed.v1"]
    url = "/mesh/subscribers/serve-waiting-list"

    [schemas]
    "orders.approval_requested.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.cancellation_requested.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.order_approved.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.order_cancelled.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.order_confirmed.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.order_expired.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.order_placed.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"},"wish":{"properties":{"concert":{"pattern":"^[a-z0-9-]{1,40}$","type":"string"},"email":{"pattern":"^\\S+@\\S+$","type":"string"},"seats":{"maximum":100,"minimum":1,"type":"integer"}},"required":["concert","email","seats"],"type":"object"}},"required":["order_id","wish"],"type":"object"}'
    "orders.payment_requested.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
    "orders.payment_unneeded.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
provisioning:
  service: "orders"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of orders"
    durable_name: "orders"
    filter_subjects: ["evt.orders.cancellation_requested.v1.*","evt.orders.order_approved.v1.*","evt.orders.order_expired.v1.*","evt.orders.order_placed.v1.*","evt.payments.payment_received.v1.*","evt.seats.seats_held.v1.*","evt.seats.seats_released.v1.*","evt.seats.sold_out.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "orders"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["orders.order_approved"],"name":"approve-order"},{"emits":["orders.cancellation_requested"],"name":"cancel-order"},{"emits":["orders.cancellation_requested"],"name":"operator-act"},{"emits":["orders.order_placed"],"name":"place-order"}],"facts":[{"outcome":["note"],"revision":1,"type":"orders.approval_requested.v1"},{"outcome":["note"],"revision":1,"type":"orders.cancellation_requested.v1"},{"outcome":["note"],"revision":1,"type":"orders.order_approved.v1"},{"outcome":["failure","end"],"revision":1,"type":"orders.order_cancelled.v1"},{"outcome":["end"],"revision":1,"type":"orders.order_confirmed.v1"},{"outcome":["note"],"revision":1,"type":"orders.order_expired.v1"},{"outcome":["entry"],"revision":1,"type":"orders.order_placed.v1"},{"outcome":["note"],"revision":1,"type":"orders.payment_requested.v1"},{"outcome":["note"],"revision":1,"type":"orders.payment_unneeded.v1"}],"needs":{"orders.cancellation_requested.v1":"needs/orders/orders.cancellation_requested.v1.schema.json","orders.order_approved.v1":"needs/orders/orders.order_approved.v1.schema.json","orders.order_expired.v1":"needs/orders/orders.order_expired.v1.schema.json","orders.order_placed.v1":"needs/orders/orders.order_placed.v1.schema.json","payments.payment_received.v1":"needs/orders/payments.payment_received.v1.schema.json","seats.seats_held.v1":"needs/orders/seats.seats_held.v1.schema.json","seats.seats_released.v1":"needs/orders/seats.seats_released.v1.schema.json","seats.sold_out.v1":"needs/orders/seats.sold_out.v1.schema.json"},"reactions":[{"emits":[],"majors":[1],"on":"seats.sold_out","subscriber":"join-waiting-list"},{"emits":["orders.order_placed"],"majors":[1],"on":"seats.seats_released","subscriber":"serve-waiting-list"},{"emits":["orders.order_cancelled"],"majors":[1],"on":"orders.cancellation_requested","subscriber":"order-on-cancellation-requested"},{"emits":["orders.payment_requested"],"majors":[1],"on":"orders.order_approved","subscriber":"order-on-order-approved"},{"emits":["orders.order_cancelled"],"majors":[1],"on":"orders.order_expired","subscriber":"order-on-order-expired"},{"emits":["orders.order_expired"],"majors":[1],"on":"orders.order_placed","subscriber":"order-on-order-placed"},{"emits":["orders.order_confirmed","orders.payment_unneeded"],"majors":[1],"on":"payments.payment_received","subscriber":"order-on-payment-received"},{"emits":["orders.approval_requested","orders.payment_requested"],"majors":[1],"on":"seats.seats_held","subscriber":"order-on-seats-held"},{"emits":["orders.order_cancelled"],"majors":[1],"on":"seats.sold_out","subscriber":"order-on-sold-out"}],"service":"orders"}
    personal: {"fields":["email"]}
    roles: {"after_end":["orders.payment_unneeded"],"offered":["orders.cancellation_requested"],"rests":["orders.approval_requested"],"routes":{"orders/approve-order":"POST /orders/{order_id}/approve","orders/cancel-order":"POST /orders/{order_id}/cancel","orders/place-order":"POST /orders"}}
