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
    filter_subjects: ["evt.orders.order_cancelled.*.*","evt.orders.order_confirmed.*.*","evt.orders.order_placed.*.*","evt.seats.concert_cancelled.*.*"]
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
  bundle: |
    {
      "needs/seats/orders.order_cancelled.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What seats reads of orders.order_cancelled.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/seats/orders.order_confirmed.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What seats reads of orders.order_confirmed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/seats/orders.order_placed.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"type\":\"string\"},\"wish\":{\"properties\":{\"concert\":{\"type\":\"string\"},\"email\":{\"type\":\"string\"},\"seats\":{\"type\":\"integer\"}},\"required\":[\"concert\",\"email\",\"seats\"],\"type\":\"object\"}},\"required\":[\"order_id\",\"wish\"],\"title\":\"What seats reads of orders.order_placed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/seats/seats.concert_cancelled.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"concert\":{\"type\":\"string\"}},\"required\":[\"concert\"],\"title\":\"What seats reads of seats.concert_cancelled.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"seats.concert_cancelled/v1/r1.schema.json\":\"3cd804450ea856926d62ae5cbdfa85f057a6bcbc01658f4ebe867cfce2842be9\",\"seats.concert_cancelled/v1/samples/first.json\":\"bb7eedec4f610bdfeb79d987de9074dc4e251f52d4d417435cc547027afc6b6e\",\"seats.seats_held/v1/r1.schema.json\":\"3f0676366dddba9fe649680ad41829d5cbc734272b23069b4a2d60194ee6d6cd\",\"seats.seats_held/v1/samples/first.json\":\"17da6f8318d0f50b7936560015dd34cf4b09f743338eef58ecc60d2e458fbe1a\",\"seats.seats_released/v1/r1.schema.json\":\"ff976fa2f127384b7c5ddae52e20bcb43537f7d53c6a70c9ba75524af6905d85\",\"seats.seats_released/v1/samples/first.json\":\"445dc6f857181ad5964aa91f46af6203a4b593bab2455dc53726afd6227af129\",\"seats.sold_out/v1/r1.schema.json\":\"4bd11a01a3bf8ed5cb3358cebbd90781a4a0ee6a3e086cfba10c8f2aea6e9b70\",\"seats.sold_out/v1/samples/first.json\":\"40a4cdd874928cf2f2a2a5102c2b5ca5f3adab5be69bc3d2f17fcf5c105f9080\",\"seats.tickets_voided/v1/r1.schema.json\":\"0f8383842a598d775ec4fbd12139be2e5fabd5d739fa63c13396198be6752d9c\",\"seats.tickets_voided/v1/samples/first.json\":\"b8c5d8801901775419155c629cf58ee6a082ce7268cc50647169f949a9eddc6a\"}",
      "schemas/seats.concert_cancelled/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:seats.concert_cancelled:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The concert will not take place.\",\n  \"properties\": {\n    \"concert\": {\n      \"description\": \"The concert.\",\n      \"pattern\": \"^[a-z0-9-]{1,40}$\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"concert\"\n  ],\n  \"title\": \"ConcertCancelled\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"concert\",\n    \"outcome\": [\n      \"entry\",\n      \"end\"\n    ],\n    \"publisher\": \"seats\",\n    \"type\": \"seats.concert_cancelled.v1\"\n  }\n}\n",
      "schemas/seats.concert_cancelled/v1/samples/first.json": "{\n  \"concert\": \"example\"\n}\n",
      "schemas/seats.seats_held/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:seats.seats_held:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The seats are kept for the order.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"seats\": {\n      \"description\": \"How many seats.\",\n      \"maximum\": 100,\n      \"minimum\": 1,\n      \"type\": \"integer\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"seats\"\n  ],\n  \"title\": \"SeatsHeld\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"effect\"\n    ],\n    \"publisher\": \"seats\",\n    \"type\": \"seats.seats_held.v1\",\n    \"undone_by\": \"seats.seats_released\"\n  }\n}\n",
      "schemas/seats.seats_held/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\",\n  \"seats\": 2\n}\n",
      "schemas/seats.seats_released/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:seats.seats_released:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The seats of a cancelled order are on sale again.\",\n  \"properties\": {\n    \"concert\": {\n      \"description\": \"The concert.\",\n      \"pattern\": \"^[a-z0-9-]{1,40}$\",\n      \"type\": \"string\"\n    },\n    \"free\": {\n      \"description\": \"How many seats the concert now has on sale.\",\n      \"maximum\": 9007199254740991,\n      \"minimum\": -9007199254740991,\n      \"type\": \"integer\"\n    },\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"concert\",\n    \"free\",\n    \"order_id\"\n  ],\n  \"title\": \"SeatsReleased\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"seats\",\n    \"type\": \"seats.seats_released.v1\"\n  }\n}\n",
      "schemas/seats.seats_released/v1/samples/first.json": "{\n  \"concert\": \"example\",\n  \"free\": 2,\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/seats.sold_out/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:seats.sold_out:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The concert has too few seats on sale.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"wish\": {\n      \"description\": \"The seats that were ordered.\",\n      \"properties\": {\n        \"concert\": {\n          \"description\": \"The concert.\",\n          \"pattern\": \"^[a-z0-9-]{1,40}$\",\n          \"type\": \"string\"\n        },\n        \"email\": {\n          \"description\": \"The fan's address.\",\n          \"pattern\": \"^\\\\S+@\\\\S+$\",\n          \"type\": \"string\"\n        },\n        \"seats\": {\n          \"description\": \"How many seats.\",\n          \"maximum\": 100,\n          \"minimum\": 1,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"concert\",\n        \"email\",\n        \"seats\"\n      ],\n      \"type\": \"object\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"wish\"\n  ],\n  \"title\": \"SoldOut\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"seats\",\n    \"type\": \"seats.sold_out.v1\"\n  }\n}\n",
      "schemas/seats.sold_out/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\",\n  \"wish\": {\n    \"concert\": \"example\",\n    \"email\": \"someone@example.org\",\n    \"seats\": 2\n  }\n}\n",
      "schemas/seats.tickets_voided/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:seats.tickets_voided:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The tickets of a confirmed order are for a cancelled concert.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"TicketsVoided\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"seats\",\n    \"type\": \"seats.tickets_voided.v1\"\n  }\n}\n",
      "schemas/seats.tickets_voided/v1/samples/first.json": "{\n  \"order_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n"
    }
