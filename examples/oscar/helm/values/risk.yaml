# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "risk"
image:
  repository: oscar/risk
nats:
  existingSecret: risk-nats
database:
  existingSecret: risk-app
sidecar:
  of: "risk"
  migrate: []
  subscribers: |
    # Written by `meshctl sync` from the code of risk. Do not edit it.
    protocol = 1

    [subscribers.judge-order]
    batch = 256
    event = "shop.order_placed.v1"
    mode = "claim"
    publishes = ["risk.order_approved.v1", "risk.order_refused.v1"]
    url = "/mesh/subscribers/judge-order"

    [schemas]
    "risk.order_approved.v1" = '{"properties":{"number":{"maxLength":128,"type":"string"}},"required":["number"],"type":"object"}'
    "risk.order_refused.v1" = '{"properties":{"number":{"maxLength":128,"type":"string"}},"required":["number"],"type":"object"}'
provisioning:
  service: "risk"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of risk"
    durable_name: "risk"
    filter_subjects: ["evt.shop.order_placed.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "risk"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["note"],"revision":1,"type":"risk.order_approved.v1"},{"outcome":["failure"],"revision":1,"type":"risk.order_refused.v1"}],"needs":{"shop.order_placed.v1":"needs/risk/shop.order_placed.v1.schema.json"},"reactions":[{"emits":["risk.order_approved","risk.order_refused"],"majors":[1],"on":"shop.order_placed","subscriber":"judge-order"}],"service":"risk"}
  bundle: |
    {
      "needs/risk/shop.order_placed.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"number\":{\"type\":\"string\"},\"pence\":{\"type\":\"integer\"}},\"required\":[\"number\",\"pence\"],\"title\":\"What risk reads of shop.order_placed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"risk.order_approved/v1/r1.schema.json\":\"8384e4bbd05907b1e521d366eeafe85567f1cc6a4140e153396c6f81bca12f93\",\"risk.order_approved/v1/samples/first.json\":\"3b20d64697753cb49ca826964b6f028996520093cc1e0124d58bd11ce8bcfcf7\",\"risk.order_refused/v1/r1.schema.json\":\"e17a7bba925bcf2f747975b6a8f5d61ca659ee5ea675981f68766422e4845121\",\"risk.order_refused/v1/samples/first.json\":\"3b20d64697753cb49ca826964b6f028996520093cc1e0124d58bd11ce8bcfcf7\"}",
      "schemas/risk.order_approved/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:risk.order_approved:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order may be shipped.\",\n  \"properties\": {\n    \"number\": {\n      \"description\": \"Oscar's order number.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"number\"\n  ],\n  \"title\": \"OrderApproved\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"number\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"risk\",\n    \"type\": \"risk.order_approved.v1\"\n  }\n}\n",
      "schemas/risk.order_approved/v1/samples/first.json": "{\n  \"number\": \"example\"\n}\n",
      "schemas/risk.order_refused/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:risk.order_refused:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order is too large for a guest.\",\n  \"properties\": {\n    \"number\": {\n      \"description\": \"Oscar's order number.\",\n      \"maxLength\": 128,\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"number\"\n  ],\n  \"title\": \"OrderRefused\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"number\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"risk\",\n    \"type\": \"risk.order_refused.v1\"\n  }\n}\n",
      "schemas/risk.order_refused/v1/samples/first.json": "{\n  \"number\": \"example\"\n}\n"
    }
