# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "notifications"
image:
  repository: shop/notifications
nats:
  existingSecret: notifications-nats
database:
  enabled: false
# mesh.toml sets these for development only: NOTIFICATIONS_CUSTOMER_DOMAIN, NOTIFICATIONS_FILE_DIR, NOTIFICATIONS_FROM
provisioning:
  service: "notifications"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    description: "What customers are told"
    durable_name: "notifications"
    filter_subjects: ["evt.orders.order_cancelled.*.*","evt.orders.order_confirmed.*.*","evt.orders.order_created.*.*","evt.payments.refund_issued.*.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.order":"across_replicas"}
    name: "notifications"
    num_replicas: 0
    replay_policy: "instant"
  buckets:
    inbox_notifications:
      allow_atomic: true
      allow_direct: false
      allow_msg_ttl: true
      allow_rollup_hdrs: true
      compression: "none"
      deny_delete: true
      deny_purge: false
      description: "What was delivered to notifications"
      discard: "new"
      duplicate_window: 120000000000
      max_age: 2592000000000000
      max_bytes: -1
      max_consumers: -1
      max_msg_size: -1
      max_msgs: -1
      max_msgs_per_subject: 1
      name: "KV_inbox_notifications"
      num_replicas: 1
      retention: "limits"
      storage: "file"
      subject_delete_marker_ttl: 1000000000
      subjects: ["$KV.inbox_notifications.>"]
    dead_notifications:
      allow_atomic: true
      allow_direct: false
      allow_msg_ttl: true
      allow_rollup_hdrs: true
      compression: "none"
      deny_delete: true
      deny_purge: false
      description: "What notifications gave up, with its bytes"
      discard: "new"
      duplicate_window: 120000000000
      max_age: 0
      max_bytes: -1
      max_consumers: -1
      max_msg_size: -1
      max_msgs: -1
      max_msgs_per_subject: 1
      name: "KV_dead_notifications"
      num_replicas: 1
      retention: "limits"
      storage: "file"
      subjects: ["$KV.dead_notifications.>"]
    recipients_notifications:
      allow_atomic: true
      allow_direct: false
      allow_msg_ttl: true
      allow_rollup_hdrs: true
      compression: "none"
      deny_delete: true
      deny_purge: false
      description: "Whose orders they are, and mails that wait for that"
      discard: "new"
      duplicate_window: 120000000000
      max_age: 2592000000000000
      max_bytes: -1
      max_consumers: -1
      max_msg_size: -1
      max_msgs: -1
      max_msgs_per_subject: 1
      name: "KV_recipients_notifications"
      num_replicas: 1
      retention: "limits"
      storage: "file"
      subject_delete_marker_ttl: 1000000000
      subjects: ["$KV.recipients_notifications.>"]
  contracts:
    catalogue: {"facts":[],"needs":{"orders.order_cancelled.v1":"needs/notifications/orders.order_cancelled.v1.schema.json","orders.order_confirmed.v1":"needs/notifications/orders.order_confirmed.v1.schema.json","orders.order_created.v1":"needs/notifications/orders.order_created.v1.schema.json","payments.refund_issued.v1":"needs/notifications/payments.refund_issued.v1.schema.json"},"reactions":[{"emits":[],"majors":[1],"on":"orders.order_created","subscriber":"remember-customer"},{"emits":[],"majors":[1],"on":"orders.order_confirmed","subscriber":"mail-confirmation"},{"emits":[],"majors":[1],"on":"orders.order_cancelled","subscriber":"mail-cancellation"},{"emits":[],"majors":[1],"on":"payments.refund_issued","subscriber":"mail-refund"}],"service":"notifications"}
    personal: {"fields":["customer_id"]}
  bundle: |
    {
      "needs/notifications/orders.order_cancelled.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"},\"reason\":{\"type\":\"string\"}},\"required\":[\"order_id\",\"reason\"],\"title\":\"What notifications reads of orders.order_cancelled.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\",\"ce-time\"]}",
      "needs/notifications/orders.order_confirmed.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"}},\"required\":[\"order_id\"],\"title\":\"What notifications reads of orders.order_confirmed.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\",\"ce-time\"]}",
      "needs/notifications/orders.order_created.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"customer_id\":{\"format\":\"uuid\",\"type\":\"string\"},\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"}},\"required\":[\"order_id\",\"customer_id\"],\"title\":\"What notifications reads of orders.order_created.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\",\"ce-time\"]}",
      "needs/notifications/payments.refund_issued.v1.schema.json": "{\"$schema\":\"https://json-schema.org/draft/2020-12/schema\",\"properties\":{\"amount\":{\"properties\":{\"currency\":{\"type\":\"string\"},\"minor\":{\"type\":\"integer\"},\"scale\":{\"type\":\"integer\"}},\"required\":[\"minor\",\"currency\",\"scale\"],\"type\":\"object\"},\"order_id\":{\"format\":\"uuid\",\"type\":\"string\"}},\"required\":[\"order_id\",\"amount\"],\"title\":\"What notifications reads of payments.refund_issued.v1\",\"type\":\"object\",\"x-headers\":[\"ce-id\",\"ce-type\",\"ce-time\"]}",
      "schemas/lock.json": "{}"
    }
