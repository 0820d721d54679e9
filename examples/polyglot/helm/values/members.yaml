# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "members"
image:
  repository: polyglot/members
nats:
  existingSecret: members-nats
database:
  existingSecret: members-app
sidecar:
  of: "members"
  migrate: ["node","migrate.ts"]
  subscribers: |
    [subscribers.activate-member]
    event = "credits.credit_granted.v1"
    url = "/events/activate-member"
    publishes = ["members.member_activated.v1"]

    [publishers]
    join = ["members.member_joined.v1", "members.activation_overdue.v1"]

    [[flows]]
    name = "joining"
    entry = "members.member_joined"
    terminal = ["credits.voucher_issued"]
    steps = [
        { after = "members.member_joined", expect = ["credits.credit_granted"], within_seconds = 30, owner = "credits" },
        { after = "credits.credit_granted", expect = ["members.member_activated"], within_seconds = 30, owner = "members" },
        { after = "members.member_activated", expect = ["credits.voucher_issued"], within_seconds = 30, owner = "credits" },
    ]

    [schemas]
    "members.activation_overdue.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
    "members.member_activated.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
    "members.member_joined.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
provisioning:
  service: "members"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of members"
    durable_name: "members"
    filter_subjects: ["evt.credits.credit_granted.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "members"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["members.activation_overdue","members.member_joined"],"name":"join"}],"facts":[{"outcome":["note"],"revision":1,"type":"members.activation_overdue.v1"},{"outcome":["note"],"revision":1,"type":"members.member_activated.v1"},{"outcome":["entry"],"revision":1,"type":"members.member_joined.v1"}],"needs":{"credits.credit_granted.v1":"needs/members/credits.credit_granted.v1.schema.json"},"reactions":[{"emits":["members.member_activated"],"majors":[1],"on":"credits.credit_granted","subscriber":"activate-member"}],"service":"members"}
    flows: [{"entry":"members.member_joined","name":"joining","steps":[{"after":"members.member_joined","expect":["credits.credit_granted"],"owner":"credits","within_seconds":30},{"after":"credits.credit_granted","expect":["members.member_activated"],"owner":"members","within_seconds":30},{"after":"members.member_activated","expect":["credits.voucher_issued"],"owner":"credits","within_seconds":30}],"terminal":["credits.voucher_issued"]}]
  bundle: |
    {
      "needs/members/credits.credit_granted.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"cents\":{\"type\":\"integer\"},\"member_id\":{\"type\":\"string\"}},\"required\":[\"cents\",\"member_id\"],\"title\":\"What members reads of credits.credit_granted.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/lock.json": "{\"members.activation_overdue/v1/r1.schema.json\":\"8edbc676ae5010675af6cae4a0fee3a6d3b3103296a50e700adb59618cf14a4c\",\"members.activation_overdue/v1/samples/first.json\":\"cc718a6fae12240ac941474e8e4f7af38c29a38e9b39fcc98812924e6a9ea918\",\"members.member_activated/v1/r1.schema.json\":\"9312afe872b8405b85acb3bc8b6f87f7d37c2d7598728af951feb31cfa2f6ae1\",\"members.member_activated/v1/samples/first.json\":\"cc718a6fae12240ac941474e8e4f7af38c29a38e9b39fcc98812924e6a9ea918\",\"members.member_joined/v1/r1.schema.json\":\"f95d71a07f9680255dad90ac5b6e06774074ac4fa9ee291834f448b2af6dbf76\",\"members.member_joined/v1/samples/first.json\":\"cc718a6fae12240ac941474e8e4f7af38c29a38e9b39fcc98812924e6a9ea918\"}",
      "schemas/members.activation_overdue/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:members.activation_overdue:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"ActivationOverdue\",\n  \"description\": \"A member is still not active a day after joining.\",\n  \"type\": \"object\",\n  \"properties\": {\n    \"member_id\": {\n      \"description\": \"The member.\",\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"required\": [\n    \"member_id\"\n  ],\n  \"x-event\": {\n    \"type\": \"members.activation_overdue.v1\",\n    \"publisher\": \"members\",\n    \"key\": \"member_id\",\n    \"outcome\": [\n      \"note\"\n    ]\n  }\n}\n",
      "schemas/members.activation_overdue/v1/samples/first.json": "{\n  \"member_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/members.member_activated/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:members.member_activated:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"MemberActivated\",\n  \"description\": \"A member can use the account.\",\n  \"type\": \"object\",\n  \"properties\": {\n    \"member_id\": {\n      \"description\": \"The member.\",\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"required\": [\n    \"member_id\"\n  ],\n  \"x-event\": {\n    \"type\": \"members.member_activated.v1\",\n    \"publisher\": \"members\",\n    \"key\": \"member_id\",\n    \"outcome\": [\n      \"note\"\n    ]\n  }\n}\n",
      "schemas/members.member_activated/v1/samples/first.json": "{\n  \"member_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/members.member_joined/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:members.member_joined:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"MemberJoined\",\n  \"description\": \"Somebody has become a member.\",\n  \"type\": \"object\",\n  \"properties\": {\n    \"member_id\": {\n      \"description\": \"The member.\",\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"required\": [\n    \"member_id\"\n  ],\n  \"x-event\": {\n    \"type\": \"members.member_joined.v1\",\n    \"publisher\": \"members\",\n    \"key\": \"member_id\",\n    \"outcome\": [\n      \"entry\"\n    ]\n  }\n}\n",
      "schemas/members.member_joined/v1/samples/first.json": "{\n  \"member_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n"
    }
