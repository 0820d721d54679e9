# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "credits"
image:
  repository: polyglot/credits
nats:
  existingSecret: credits-nats
database:
  existingSecret: credits-app
sidecar:
  of: "credits"
  migrate: [".venv/bin/python","migrate.py"]
  subscribers: |
    [subscribers.grant-credit]
    event = "members.member_joined.v1"
    url = "/events/grant-credit"
    publishes = ["credits.credit_granted.v1"]

    [subscribers.issue-voucher]
    event = "members.member_activated.v1"
    url = "/events/issue-voucher"
    publishes = ["credits.voucher_issued.v1"]
    mode = "reply"

    [schemas]
    "credits.credit_granted.v1" = '{"properties":{"cents":{"maximum":100000,"minimum":1,"type":"integer"},"member_id":{"format":"uuid","type":"string"}},"required":["cents","member_id"],"type":"object"}'
    "credits.voucher_issued.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
provisioning:
  service: "credits"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of credits"
    durable_name: "credits"
    filter_subjects: ["evt.members.member_activated.*.*","evt.members.member_joined.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "credits"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["note"],"revision":1,"type":"credits.credit_granted.v1"},{"outcome":["end"],"revision":1,"type":"credits.voucher_issued.v1"}],"needs":{"members.member_activated.v1":"needs/credits/members.member_activated.v1.schema.json","members.member_joined.v1":"needs/credits/members.member_joined.v1.schema.json"},"reactions":[{"emits":["credits.credit_granted"],"majors":[1],"on":"members.member_joined","subscriber":"grant-credit"},{"emits":["credits.voucher_issued"],"majors":[1],"on":"members.member_activated","subscriber":"issue-voucher"}],"service":"credits"}
  bundle: |
    {
      "needs/credits/members.member_activated.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"member_id\":{\"type\":\"string\"}},\"required\":[\"member_id\"],\"title\":\"What credits reads of members.member_activated.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/credits/members.member_joined.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"member_id\":{\"type\":\"string\"}},\"required\":[\"member_id\"],\"title\":\"What credits reads of members.member_joined.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/credits.credit_granted/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:credits.credit_granted:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"CreditGranted\",\n  \"description\": \"A new member has received the welcome credit.\",\n  \"type\": \"object\",\n  \"properties\": {\n    \"member_id\": {\n      \"description\": \"The member.\",\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"cents\": {\n      \"description\": \"The amount.\",\n      \"type\": \"integer\",\n      \"minimum\": 1,\n      \"maximum\": 100000\n    }\n  },\n  \"required\": [\n    \"cents\",\n    \"member_id\"\n  ],\n  \"x-event\": {\n    \"type\": \"credits.credit_granted.v1\",\n    \"publisher\": \"credits\",\n    \"key\": \"member_id\",\n    \"outcome\": [\n      \"note\"\n    ]\n  }\n}\n",
      "schemas/credits.credit_granted/v1/samples/first.json": "{\n  \"cents\": 2,\n  \"member_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/credits.voucher_issued/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:credits.voucher_issued:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"VoucherIssued\",\n  \"description\": \"An active member has received a voucher.\",\n  \"type\": \"object\",\n  \"properties\": {\n    \"member_id\": {\n      \"description\": \"The member.\",\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"required\": [\n    \"member_id\"\n  ],\n  \"x-event\": {\n    \"type\": \"credits.voucher_issued.v1\",\n    \"publisher\": \"credits\",\n    \"key\": \"member_id\",\n    \"outcome\": [\n      \"end\"\n    ]\n  }\n}\n",
      "schemas/credits.voucher_issued/v1/samples/first.json": "{\n  \"member_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/lock.json": "{\"credits.credit_granted/v1/r1.schema.json\":\"7203fc0232fd3a46cfdd724c1e5b39cfcdb2a5cff7c20d188c2d1981e0bcd73d\",\"credits.credit_granted/v1/samples/first.json\":\"579f1f87e43418347e28e2004a29b6ec776e6439acdc5c1ee71c3042f93a24e6\",\"credits.voucher_issued/v1/r1.schema.json\":\"36f746727fcb3eb5f5e311383db863bccc55d5aad62cf8da2ff892226f4fcbc0\",\"credits.voucher_issued/v1/samples/first.json\":\"cc718a6fae12240ac941474e8e4f7af38c29a38e9b39fcc98812924e6a9ea918\"}"
    }
