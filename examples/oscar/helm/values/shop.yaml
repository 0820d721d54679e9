# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "shop"
image:
  repository: oscar/shop
nats:
  existingSecret: shop-nats
database:
  existingSecret: shop-app
sidecar:
  of: "shop"
  migrate: [".venv/bin/python","manage.py","migrate"]
  subscribers: |
    # Written by `meshctl sync` from the code of shop. Do not edit it.
    protocol = 1

    [publishers]
    checkout = ["shop.order_placed.v1"]

    [subscribers.accept-order]
    batch = 256
    event = "risk.order_approved.v1"
    mode = "claim"
    publishes = ["shop.order_accepted.v1"]
    url = "/mesh/subscribers/accept-order"

    [subscribers.cancel-order]
    batch = 256
    event = "risk.order_refused.v1"
    mode = "claim"
    publishes = ["shop.order_cancelled.v1"]
    url = "/mesh/subscribers/cancel-order"

    [schemas]
    "shop.order_accepted.v1" = '{"properties":{"number":{"maxLength":128,"type":"string"}},"required":["number"],"type":"object"}'
    "shop.order_cancelled.v1" = '{"properties":{"number":{"maxLength":128,"type":"string"}},"required":["number"],"type":"object"}'
    "shop.order_placed.v1" = '{"properties":{"number":{"maxLength":128,"type":"string"},"pence":{"maximum":1000000000000,"minimum":0,"type":"integer"}},"required":["number","pence"],"type":"object"}'
provisioning:
  service: "shop"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of shop"
    durable_name: "shop"
    filter_subjects: ["evt.risk.order_approved.*.*","evt.risk.order_refused.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "shop"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["shop.order_placed"],"name":"checkout"}],"facts":[{"outcome":["end"],"revision":1,"type":"shop.order_accepted.v1"},{"outcome":["end"],"revision":1,"type":"shop.order_cancelled.v1"},{"outcome":["entry"],"revision":1,"type":"shop.order_placed.v1"}],"needs":{"risk.order_approved.v1":"needs/shop/risk.order_approved.v1.schema.json","risk.order_refused.v1":"needs/shop/risk.order_refused.v1.schema.json"},"reactions":[{"emits":["shop.order_accepted"],"majors":[1],"on":"risk.order_approved","subscriber":"accept-order"},{"emits":["shop.order_cancelled"],"majors":[1],"on":"risk.order_refused","subscriber":"cancel-order"}],"service":"shop"}
  bundle: |
    {
      "needs/shop/risk.order_approved.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"number\":{\"type\":\"string\"}},\"required\":[\"number\"],\"title\":\"What shop reads of risk.order_approved.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/shop/risk.order_refused.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"number\":{\"type\":\"string\"}},\"required\":[\"number\"],\"title\":\"What shop reads of risk.order_refused.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"shop.order_accepted/v1/r1.schema.json\":\"40348559e9682baf4d22383fa7dd2d21d2c38183ba21b3116d0b1696bcf76a37\",\"shop.order_accepted/v1/samples/first.json\":\"3b20d64697753cb49ca826964b6f028996520093cc1e0124d58bd11ce8bcfcf7\",\"shop.order_cancelled/v1/r1.schema.json\":\"8e7ba75b6a3109320df12d14993d54ffc8bd39fb454fca22534f1eb43e97184a\",\"shop.order_cancelled/v1/samples/first.json\":\"3b20d64697753cb49ca826964b6f028996520093cc1e0124d58bd11ce8bcfcf7\",\"shop.order_placed/v1/r1.schema.json\":\"fb3d1f31aa3c4486bd770d464d37447fbf66c7fd572fd0bc882da543848f918a\",\"shop.order_placed/v1/samples/first.json\":\"fdcce91f9042ba9e65684ea93e74844491da0a5b0dcf5a23ccddf218524990b2\"}",
      "schemas/shop.order_accepted/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:shop.order_accepted:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The warehouse may pack the order.\",\n  \"properties\": {\n    \"number\": {\n      \"description\": \"Oscar's order number.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"number\"\n  ],\n  \"title\": \"OrderAccepted\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"number\",\n    \"outcome\": [\n      \"end\"\n    ],\n    \"publisher\": \"shop\",\n    \"type\": \"shop.order_accepted.v1\"\n  }\n}\n",
      "schemas/shop.order_accepted/v1/samples/first.json": "{\n  \"number\": \"example\"\n}\n",
      "schemas/shop.order_cancelled/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:shop.order_cancelled:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order's stock is on sale again.\",\n  \"properties\": {\n    \"number\": {\n      \"description\": \"Oscar's order number.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"number\"\n  ],\n  \"title\": \"OrderCancelled\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"number\",\n    \"outcome\": [\n      \"end\"\n    ],\n    \"publisher\": \"shop\",\n    \"type\": \"shop.order_cancelled.v1\"\n  }\n}\n",
      "schemas/shop.order_cancelled/v1/samples/first.json": "{\n  \"number\": \"example\"\n}\n",
      "schemas/shop.order_placed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:shop.order_placed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A customer has checked out, and the order's stock is allocated.\",\n  \"properties\": {\n    \"number\": {\n      \"description\": \"Oscar's order number.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    },\n    \"pence\": {\n      \"description\": \"The order's total.\",\n      \"maximum\": 1000000000000,\n      \"minimum\": 0,\n      \"type\": \"integer\"\n    }\n  },\n  \"required\": [\n    \"number\",\n    \"pence\"\n  ],\n  \"title\": \"OrderPlaced\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"number\",\n    \"outcome\": [\n      \"entry\"\n    ],\n    \"publisher\": \"shop\",\n    \"type\": \"shop.order_placed.v1\"\n  }\n}\n",
      "schemas/shop.order_placed/v1/samples/first.json": "{\n  \"number\": \"example\",\n  \"pence\": 2\n}\n"
    }
