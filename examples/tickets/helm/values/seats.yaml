# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "seats"
image:
  repository: tickets/seats
nats:
  existingSecret: seats-nats
database:
  existingSecret: seats-app
sidecar:
  of: "seats"
  migrate: [".venv/bin/python","-m","services.seats","migrate"]
  subscribers: |
    # Written by `meshctl sync` from the code of seats. Do not edit it.
    protocol = 1

    [operations.cancel-concert]
    only_publishes = true
    publishes = ["seats.concert_cancelled.v1"]
    recorded = true
    route = "POST /concerts/{concert}/cancel"

    [roles]
    after_end = ["seats.tickets_voided.v1"]

    [subscribers.hold-seats]
    batch = 256
    event = "orders.order_placed.v1"
    mode = "claim"
    publishes = ["seats.seats_held.v1", "seats.sold_out.v1"]
    url = "/mesh/subscribers/hold-seats"

    [subscribers.release-seats]
    batch = 256
    event = "orders.order_cancelled.v1"
    mode = "claim"
    publishes = ["seats.seats_released.v1"]
    url = "/mesh/subscribers/release-seats"

    [subscribers.sell-seats]
    batch = 256
    event = "orders.order_confirmed.v1"
    mode = "claim"
    publishes = ["seats.tickets_voided.v1"]
    url = "/mesh/subscribers/sell-seats"

    [subscribers.void-tickets]
    batch = 256
    event = "seats.concert_cancelled.v1"
    mode = "claim"
    publishes = ["seats.tickets_voided.v1"]
    url = "/mesh/subscribers/void-tickets"

    [schemas]
    "seats.concert_cancelled.v1" = '{"properties":{"concert":{"pattern":"^[a-z0-9-]{1,40}$","type":"string"}},"required":["concert"],"type":"object"}'
    "seats.seats_held.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"},"seats":{"maximum":100,"minimum":1,"type":"integer"}},"required":["order_id","seats"],"type":"object"}'
    "seats.seats_released.v1" = '{"properties":{"concert":{"pattern":"^[a-z0-9-]{1,40}$","type":"string"},"free":{"maximum":9007199254740991,"minimum":-9007199254740991,"type":"integer"},"order_id":{"format":"uuid","type":"string"}},"required":["concert","free","order_id"],"type":"object"}'
    "seats.sold_out.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"},"wish":{"properties":{"concert":{"pattern":"^[a-z0-9-]{1,40}$","type":"string"},"email":{"pattern":"^\\S+@\\S+$","type":"string"},"seats":{"maximum":100,"minimum":1,"type":"integer"}},"required":["concert","email","seats"],"type":"object"}},"required":["order_id","wish"],"type":"object"}'
    "seats.tickets_voided.v1" = '{"properties":{"order_id":{"format":"uuid","type":"string"}},"required":["order_id"],"type":"object"}'
provisioning:
  service: "seats"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of seats"
    durable_name: "seats"
    filter_subjects: ["evt.orders.order_cancelled.v1.*","evt.orders.order_confirmed.v1.*","evt.orders.order_placed.v1.*","evt.seats.concert_cancelled.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "seats"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["seats.concert_cancelled"],"name":"cancel-concert"}],"facts":[{"outcome":["entry","end"],"revision":1,"type":"seats.concert_cancelled.v1"},{"outcome":["effect"],"revision":1,"type":"seats.seats_held.v1","undone_by":"seats.seats_released"},{"outcome":["undo"],"revision":1,"type":"seats.seats_released.v1"},{"outcome":["failure"],"revision":1,"type":"seats.sold_out.v1"},{"outcome":["note"],"revision":1,"type":"seats.tickets_voided.v1"}],"needs":{"orders.order_cancelled.v1":"needs/seats/orders.order_cancelled.v1.schema.json","orders.order_confirmed.v1":"needs/seats/orders.order_confirmed.v1.schema.json","orders.order_placed.v1":"needs/seats/orders.order_placed.v1.schema.json","seats.concert_cancelled.v1":"needs/seats/seats.concert_cancelled.v1.schema.json"},"reactions":[{"emits":["seats.seats_held","seats.sold_out"],"majors":[1],"on":"orders.order_placed","subscriber":"hold-seats"},{"emits":["seats.seats_released"],"majors":[1],"on":"orders.order_cancelled","subscriber":"release-seats"},{"emits":["seats.tickets_voided"],"majors":[1],"on":"orders.order_confirmed","subscriber":"sell-seats"},{"emits":["seats.tickets_voided"],"majors":[1],"on":"seats.concert_cancelled","subscriber":"void-tickets"}],"service":"seats"}
    personal: {"fields":["email"]}
    roles: {"after_end":["seats.tickets_voided"],"routes":{"seats/cancel-concert":"POST /concerts/{concert}/cancel"}}
