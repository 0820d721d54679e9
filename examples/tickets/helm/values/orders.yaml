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
    personal = ["email"]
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
    filter_subjects: ["evt.orders.cancellation_requested.*.*","evt.orders.order_approved.*.*","evt.orders.order_expired.*.*","evt.orders.order_placed.*.*","evt.payments.payment_received.*.*","evt.seats.seats_held.*.*","evt.seats.seats_released.*.*","evt.seats.sold_out.*.*"]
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
  bundle: |
    {
      "needs/orders/orders.cancellation_requested.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What orders reads of orders.cancellation_requested.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/orders.order_approved.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What orders reads of orders.order_approved.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/orders.order_expired.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What orders reads of orders.order_expired.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/orders.order_placed.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"},\"wish\":{\"properties\":{\"concert\":{\"type\":\"string\"},\"email\":{\"type\":\"string\"},\"seats\":{\"type\":\"integer\"}},\"required\":[\"concert\",\"email\",\"seats\"],\"type\":\"object\"}},\"required\":[\"order_id\",\"wish\"],\"title\":\"What orders reads of orders.order_placed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/payments.payment_received.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What orders reads of payments.payment_received.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/seats.seats_held.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"},\"seats\":{\"type\":\"integer\"}},\"required\":[\"order_id\",\"seats\"],\"title\":\"What orders reads of seats.seats_held.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/seats.seats_released.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"concert\":{\"type\":\"string\"},\"free\":{\"type\":\"integer\"},\"order_id\":{\"type\":\"string\"}},\"required\":[\"concert\",\"free\",\"order_id\"],\"title\":\"What orders reads of seats.seats_released.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/orders/seats.sold_out.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"},\"wish\":{\"properties\":{\"concert\":{\"type\":\"string\"},\"email\":{\"type\":\"string\"},\"seats\":{\"type\":\"integer\"}},\"required\":[\"concert\",\"email\",\"seats\"],\"type\":\"object\"}},\"required\":[\"order_id\",\"wish\"],\"title\":\"What orders reads of seats.sold_out.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"orders.approval_requested/v1/r1.schema.json\":\"85733196d66c61da895b025fb1211b0c6cebac772a61feb67fbb5548746987a6\",\"orders.approval_requested/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.cancellation_requested/v1/r1.schema.json\":\"14744b03dbc72f6d6585fca3072d74f87560225cd6b16f3857388fdf8f69793f\",\"orders.cancellation_requested/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.order_approved/v1/r1.schema.json\":\"f31311cd580177661830aaac42970e1aa6a91a73ffeab4132a82a0a6de3349a9\",\"orders.order_approved/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.order_cancelled/v1/r1.schema.json\":\"b13742bef6e6079d8ecd7d9e13d4fa1a97273a21f0a9eae5887d2599e02805f6\",\"orders.order_cancelled/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.order_confirmed/v1/r1.schema.json\":\"8fca051466da3b53c4a9999059c18329e21616a48d829e5a0a67d8a38da6477c\",\"orders.order_confirmed/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.order_expired/v1/r1.schema.json\":\"4e7d22f5a6c52a5b996e6ee10efc19c2f8ddb8ec855c7f519ffe3369aec11187\",\"orders.order_expired/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.order_placed/v1/r1.schema.json\":\"ad9494d922c429b77e323ad0f3d1c946018d86e78df58dd2cc7ce1cd96f9a916\",\"orders.order_placed/v1/samples/first.json\":\"40a4cdd874928cf2f2a2a5102c2b5ca5f3adab5be69bc3d2f17fcf5c105f9080\",\"orders.payment_requested/v1/r1.schema.json\":\"21bd7b9d421bd89f25da72c1f8241b0e3527ff074e070b9f6b14d448916b606e\",\"orders.payment_requested/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\",\"orders.payment_unneeded/v1/r1.schema.json\":\"1d21afbeb378e08a6d9d5f4e638d906df22d27dfbc61e78cc39a36fde7bbf994\",\"orders.payment_unneeded/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\"}",
      "schemas/orders.approval_requested/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.approval_requested:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A large order waits for someone at the box office.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"ApprovalRequested\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.approval_requested.v1\"\n  }\n}\n",
      "schemas/orders.approval_requested/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.cancellation_requested/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.cancellation_requested:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The fan, the box office or an operator wants to stop the order.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"CancellationRequested\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.cancellation_requested.v1\"\n  }\n}\n",
      "schemas/orders.cancellation_requested/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.order_approved/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_approved:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"Someone at the box office has agreed to the order.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderApproved\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_approved.v1\"\n  }\n}\n",
      "schemas/orders.order_approved/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.order_cancelled/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_cancelled:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order will get no tickets.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderCancelled\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"failure\",\n      \"end\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_cancelled.v1\"\n  }\n}\n",
      "schemas/orders.order_cancelled/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.order_confirmed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_confirmed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The fan has their tickets.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderConfirmed\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"end\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_confirmed.v1\"\n  }\n}\n",
      "schemas/orders.order_confirmed/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.order_expired/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_expired:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The time for completing the order is over.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderExpired\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_expired.v1\"\n  }\n}\n",
      "schemas/orders.order_expired/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.order_placed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_placed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A fan has ordered seats, or their turn on the waiting list has come.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"wish\": {\n      \"description\": \"The seats that are ordered.\",\n      \"properties\": {\n        \"concert\": {\n          \"description\": \"The concert.\",\n          \"pattern\": \"^[a-z0-9-]{1,40}$\",\n          \"type\": \"string\"\n        },\n        \"email\": {\n          \"description\": \"The fan's address.\",\n          \"pattern\": \"^\\\\S+@\\\\S+$\",\n          \"type\": \"string\"\n        },\n        \"seats\": {\n          \"description\": \"How many seats.\",\n          \"maximum\": 100,\n          \"minimum\": 1,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"concert\",\n        \"email\",\n        \"seats\"\n      ],\n      \"type\": \"object\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"wish\"\n  ],\n  \"title\": \"OrderPlaced\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"entry\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_placed.v1\"\n  }\n}\n",
      "schemas/orders.order_placed/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\",\n  \"wish\": {\n    \"concert\": \"example\",\n    \"email\": \"someone@example.org\",\n    \"seats\": 2\n  }\n}\n",
      "schemas/orders.payment_requested/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.payment_requested:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order can be paid.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"PaymentRequested\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.payment_requested.v1\"\n  }\n}\n",
      "schemas/orders.payment_requested/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/orders.payment_unneeded/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.payment_unneeded:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A cancelled order has been paid.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"PaymentUnneeded\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.payment_unneeded.v1\"\n  }\n}\n",
      "schemas/orders.payment_unneeded/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n"
    }
