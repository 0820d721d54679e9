# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "loyalty"
image:
  repository: loyalty/loyalty
nats:
  existingSecret: loyalty-nats
database:
  existingSecret: loyalty-app
provisioning:
  service: "loyalty"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "What gives points and takes them back"
    durable_name: "loyalty"
    filter_subjects: ["evt.payments.payment_processed.*.*","evt.payments.refund_issued.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "loyalty"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[],"needs":{"payments.payment_processed.v1":"needs/loyalty/payments.payment_processed.v1.schema.json","payments.refund_issued.v1":"needs/loyalty/payments.refund_issued.v1.schema.json"},"reactions":[{"emits":[],"majors":[1],"on":"payments.payment_processed","subscriber":"award-points"},{"emits":[],"majors":[1],"on":"payments.refund_issued","subscriber":"take-back-points"}],"service":"loyalty"}
  bundle: |
    {
      "needs/loyalty/payments.payment_processed.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"amount\":{\"properties\":{\"minor\":{\"type\":\"integer\"},\"scale\":{\"type\":\"integer\"}},\"required\":[\"minor\",\"scale\"],\"type\":\"object\"},\"customer_id\":{\"format\":\"uuid\",\"type\":\"string\"},\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"}},\"required\":[\"order_id\",\"customer_id\",\"amount\"],\"title\":\"What loyalty reads of payments.payment_processed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}",
      "needs/loyalty/payments.refund_issued.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What loyalty reads of payments.refund_issued.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\"]}"
    }
