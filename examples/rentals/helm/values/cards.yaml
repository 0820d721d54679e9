# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "cards"
image:
  repository: rentals/cards
nats:
  existingSecret: cards-nats
database:
  existingSecret: cards-app
provisioning:
  service: "cards"
  consumer:
    ack_policy: "explicit"
    ack_wait: 10000000000
    deliver_policy: "all"
    description: "The subscribers of cards"
    durable_name: "cards"
    filter_subjects: ["evt.bookings.booking_cancelled.*.*","evt.bookings.booking_requested.*.*","evt.cards.refund_requested.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "cards"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"cards.card_charged.v1","undone_by":"cards.card_refunded"},{"outcome":["failure"],"revision":1,"type":"cards.card_declined.v1"},{"outcome":["note"],"revision":1,"type":"cards.refund_requested.v1"},{"outcome":["undo"],"revision":1,"type":"cards.card_refunded.v1"}],"needs":{"bookings.booking_cancelled.v1":"needs/cards/bookings.booking_cancelled.v1.schema.json","bookings.booking_requested.v1":"needs/cards/bookings.booking_requested.v1.schema.json","cards.refund_requested.v1":"needs/cards/cards.refund_requested.v1.schema.json"},"reactions":[{"emits":["cards.card_charged","cards.card_declined","cards.refund_requested"],"majors":[1],"on":"bookings.booking_requested","subscriber":"charge-card"},{"emits":["cards.refund_requested"],"majors":[1],"on":"bookings.booking_cancelled","subscriber":"note-cancellation"},{"emits":["cards.card_refunded"],"majors":[1],"on":"cards.refund_requested","subscriber":"refund-card"}],"service":"cards"}
  bundle: |
    {
      "needs/cards/bookings.booking_cancelled.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"booking_id\":{\"type\":\"string\"}},\"required\":[\"booking_id\"],\"title\":\"What cards reads of bookings.booking_cancelled.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/cards/bookings.booking_requested.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"booking_id\":{\"type\":\"string\"},\"cents\":{\"type\":\"integer\"}},\"required\":[\"booking_id\",\"cents\"],\"title\":\"What cards reads of bookings.booking_requested.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/cards/cards.refund_requested.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"booking_id\":{\"type\":\"string\"},\"charge\":{\"type\":\"string\"}},\"required\":[\"booking_id\",\"charge\"],\"title\":\"What cards reads of cards.refund_requested.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/cards.card_charged/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:cards.card_charged:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The gateway has charged the card.\",\n  \"properties\": {\n    \"booking_id\": {\n      \"description\": \"The booking.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"booking_id\"\n  ],\n  \"title\": \"CardCharged\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"booking_id\",\n    \"outcome\": [\n      \"effect\"\n    ],\n    \"publisher\": \"cards\",\n    \"type\": \"cards.card_charged.v1\",\n    \"undone_by\": \"cards.card_refunded\"\n  }\n}\n",
      "schemas/cards.card_charged/v1/samples/first.json": "{\n  \"booking_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/cards.card_declined/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:cards.card_declined:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The gateway has declined the card.\",\n  \"properties\": {\n    \"booking_id\": {\n      \"description\": \"The booking.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"booking_id\"\n  ],\n  \"title\": \"CardDeclined\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"booking_id\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"cards\",\n    \"type\": \"cards.card_declined.v1\"\n  }\n}\n",
      "schemas/cards.card_declined/v1/samples/first.json": "{\n  \"booking_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/cards.card_refunded/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:cards.card_refunded:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The gateway has refunded the charge.\",\n  \"properties\": {\n    \"booking_id\": {\n      \"description\": \"The booking.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"booking_id\"\n  ],\n  \"title\": \"CardRefunded\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"booking_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"cards\",\n    \"type\": \"cards.card_refunded.v1\"\n  }\n}\n",
      "schemas/cards.card_refunded/v1/samples/first.json": "{\n  \"booking_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/cards.refund_requested/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:cards.refund_requested:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A cancelled booking was charged.\",\n  \"properties\": {\n    \"booking_id\": {\n      \"description\": \"The booking.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"charge\": {\n      \"description\": \"The gateway's id of the charge.\",\n      \"pattern\": \"\\\\S\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"booking_id\",\n    \"charge\"\n  ],\n  \"title\": \"RefundRequested\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"booking_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"cards\",\n    \"type\": \"cards.refund_requested.v1\"\n  }\n}\n",
      "schemas/cards.refund_requested/v1/samples/first.json": "{\n  \"booking_id\": \"01900000-0000-7000-8000-000000000001\",\n  \"charge\": \"example\"\n}\n",
      "schemas/lock.json": "{\"cards.card_charged/v1/r1.schema.json\":\"6d986f5ff1dcdf4874535c31072c41809ee6c4c31e6cbe6c832e43f0921de10e\",\"cards.card_charged/v1/samples/first.json\":\"6473e939f6e491d3819c0d70a2e33ca4f07cd30b546e8cdda3705bec6c3cf7f3\",\"cards.card_declined/v1/r1.schema.json\":\"cd4d2d486db4ba30a2d14c8f5410a6fca622fede60db9872ac886a3e0bd1c1db\",\"cards.card_declined/v1/samples/first.json\":\"6473e939f6e491d3819c0d70a2e33ca4f07cd30b546e8cdda3705bec6c3cf7f3\",\"cards.card_refunded/v1/r1.schema.json\":\"6a7077966f7e95573d8c429e836d44c5a1c76ce4340949b4635004d7339dba27\",\"cards.card_refunded/v1/samples/first.json\":\"6473e939f6e491d3819c0d70a2e33ca4f07cd30b546e8cdda3705bec6c3cf7f3\",\"cards.refund_requested/v1/r1.schema.json\":\"21d5f556a2945fcdfa0610b7eb53d6cbda051a5b404c83006854dab8c0b1aabf\",\"cards.refund_requested/v1/samples/first.json\":\"b4f5662c6e6624701e30dcadd0618633958f03f9c654fd8a4e256151c52d1341\"}"
    }
