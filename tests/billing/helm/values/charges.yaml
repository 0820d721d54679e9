# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "charges"
image:
  repository: billing/charges
nats:
  existingSecret: charges-nats
database:
  existingSecret: charges-app
provisioning:
  service: "charges"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of charges"
    durable_name: "charges"
    filter_subjects: ["evt.subscriptions.charge_requested.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "charges"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["charges.card_verified"],"name":"note-card"},{"emits":["charges.transfer_received"],"name":"note-transfer"}],"facts":[{"outcome":["note"],"revision":1,"type":"charges.card_verified.v1"},{"outcome":["entry"],"revision":1,"type":"charges.transfer_received.v1"},{"outcome":["note"],"revision":1,"type":"charges.card_charged.v1"},{"outcome":["note"],"revision":1,"type":"charges.card_declined.v1"}],"needs":{"subscriptions.charge_requested.v1":"needs/charges/subscriptions.charge_requested.v1.schema.json"},"reactions":[{"emits":["charges.card_charged","charges.card_declined"],"majors":[1],"on":"subscriptions.charge_requested","subscriber":"charge-card"}],"service":"charges"}
    flows: [{"entry":"charges.transfer_received","name":"transfer","steps":[{"after":"charges.transfer_received","expect":["subscriptions.invoice_paid","subscriptions.refund_owed"],"owner":"subscriptions","within_seconds":30}],"terminal":["subscriptions.invoice_paid","subscriptions.refund_owed"]}]
    personal: {"fields":["email"]}
    roles: {"routes":{"charges/note-card":"POST /subscriptions/{id}/card","charges/note-transfer":"POST /invoices/{id}/transfer"}}
  bundle: |
    {
      "needs/charges/subscriptions.charge_requested.v1.schema.json": "{\"$comment\":\"Written by `meshctl sync`. To edit this file, remove this comment.\",\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"cents\":{\"type\":\"integer\"},\"invoice_id\":{\"type\":\"string\"},\"subscription_id\":{\"type\":\"string\"}},\"required\":[\"cents\",\"invoice_id\",\"subscription_id\"],\"title\":\"What charges reads of subscriptions.charge_requested.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "schemas/charges.card_charged/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:charges.card_charged:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The card has paid the invoice.\",\n  \"properties\": {\n    \"invoice_id\": {\n      \"description\": \"The invoice.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"invoice_id\"\n  ],\n  \"title\": \"CardCharged\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"invoice_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"charges\",\n    \"type\": \"charges.card_charged.v1\"\n  }\n}\n",
      "schemas/charges.card_charged/v1/samples/first.json": "{\n  \"invoice_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/charges.card_declined/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:charges.card_declined:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The gateway declined one charge.\",\n  \"properties\": {\n    \"invoice_id\": {\n      \"description\": \"The invoice.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"invoice_id\"\n  ],\n  \"title\": \"CardDeclined\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"invoice_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"charges\",\n    \"type\": \"charges.card_declined.v1\"\n  }\n}\n",
      "schemas/charges.card_declined/v1/samples/first.json": "{\n  \"invoice_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/charges.card_verified/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:charges.card_verified:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The gateway has a card for the subscription.\",\n  \"properties\": {\n    \"subscription_id\": {\n      \"description\": \"The subscription.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"subscription_id\"\n  ],\n  \"title\": \"CardVerified\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"subscription_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"charges\",\n    \"type\": \"charges.card_verified.v1\"\n  }\n}\n",
      "schemas/charges.card_verified/v1/samples/first.json": "{\n  \"subscription_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/charges.transfer_received/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:charges.transfer_received:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A bank transfer has paid the invoice.\",\n  \"properties\": {\n    \"invoice_id\": {\n      \"description\": \"The invoice.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"invoice_id\"\n  ],\n  \"title\": \"TransferReceived\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"invoice_id\",\n    \"outcome\": [\n      \"entry\"\n    ],\n    \"publisher\": \"charges\",\n    \"type\": \"charges.transfer_received.v1\"\n  }\n}\n",
      "schemas/charges.transfer_received/v1/samples/first.json": "{\n  \"invoice_id\": \"01900000-0000-7000-8000-000000000001\"\n}\n",
      "schemas/lock.json": "{\"charges.card_charged/v1/r1.schema.json\":\"2f93e5af705d704f6aeb104a928a6c2db491ac84300cbf2b8999d7e9c5d4c122\",\"charges.card_charged/v1/samples/first.json\":\"0a540c1358b80b1fbd7f87578e65eae99939ac00b7e1198a689e64f5e25798d6\",\"charges.card_declined/v1/r1.schema.json\":\"96c14e20ef0a457baf044b5ebaf4ddc13897af716abf80632736875433e097cb\",\"charges.card_declined/v1/samples/first.json\":\"0a540c1358b80b1fbd7f87578e65eae99939ac00b7e1198a689e64f5e25798d6\",\"charges.card_verified/v1/r1.schema.json\":\"b6a65ede3881d3dc2669202b42dceb39b1d314971b576d84e55783be4332065f\",\"charges.card_verified/v1/samples/first.json\":\"978a48679c8125a5b86447126b09f9fc076f829ffd6becf7e83f841f135723a0\",\"charges.transfer_received/v1/r1.schema.json\":\"9451af7c1ce9cfc1f9f61a3d4fbaa69f8b2114c746b3bc5cb4980615e93f1351\",\"charges.transfer_received/v1/samples/first.json\":\"0a540c1358b80b1fbd7f87578e65eae99939ac00b7e1198a689e64f5e25798d6\"}"
    }
