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
    filter_subjects: ["evt.orders.payment_requested.*.*","evt.orders.payment_unneeded.*.*","evt.seats.tickets_voided.*.*"]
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
  bundle: |
    {
      "needs/payments/orders.payment_requested.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What payments reads of orders.payment_requested.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/payments/orders.payment_unneeded.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What payments reads of orders.payment_unneeded.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/payments/seats.tickets_voided.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What payments reads of seats.tickets_voided.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"payments.checkout_opened/v1/r1.schema.json\":\"b40a8ce473b5a2598c6ae7e42205a534b4355049ec30da1e82804412b0f0eac2\",\"payments.checkout_opened/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"payments.payment_received/v1/r1.schema.json\":\"3245d7139dcb5afa3fd8907ec4384a3ba65a744bec82f7aa73cf311b0067ee31\",\"payments.payment_received/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"payments.payment_refunded/v1/r1.schema.json\":\"6214b973df562ac3b4e3abd386feab1903df6d0c1bb5dea17132013a12f9c747\",\"payments.payment_refunded/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\"}",
      "schemas/payments.checkout_opened/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.checkout_opened:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order waits for the fan to pay.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"CheckoutOpened\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.checkout_opened.v1\"\n  }\n}\n",
      "schemas/payments.checkout_opened/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/payments.payment_received/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.payment_received:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The payment provider has the fan's money.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"PaymentReceived\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"effect\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.payment_received.v1\",\n    \"undone_by\": \"payments.payment_refunded\"\n  }\n}\n",
      "schemas/payments.payment_received/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/payments.payment_refunded/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.payment_refunded:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The fan has their money back.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"PaymentRefunded\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.payment_refunded.v1\"\n  }\n}\n",
      "schemas/payments.payment_refunded/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n"
    }
