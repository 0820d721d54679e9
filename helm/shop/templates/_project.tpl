{{/* Written by `cargo xtask schemas`, from nats/ and events/. */}}
{{- define "mesh.project" }}
{
  "buckets/dead_notifications.json": {
    "allow_atomic": true,
    "allow_direct": false,
    "allow_msg_ttl": true,
    "allow_rollup_hdrs": true,
    "compression": "none",
    "deny_delete": true,
    "deny_purge": false,
    "description": "What notifications gave up, with its bytes",
    "discard": "new",
    "duplicate_window": 120000000000,
    "max_age": 0,
    "max_bytes": -1,
    "max_consumers": -1,
    "max_msg_size": -1,
    "max_msgs": -1,
    "max_msgs_per_subject": 1,
    "name": "KV_dead_notifications",
    "num_replicas": 1,
    "retention": "limits",
    "storage": "file",
    "subjects": [
      "$KV.dead_notifications.>"
    ]
  },
  "buckets/inbox_notifications.json": {
    "allow_atomic": true,
    "allow_direct": false,
    "allow_msg_ttl": true,
    "allow_rollup_hdrs": true,
    "compression": "none",
    "deny_delete": true,
    "deny_purge": false,
    "description": "What was delivered to notifications",
    "discard": "new",
    "duplicate_window": 120000000000,
    "max_age": 2592000000000000,
    "max_bytes": -1,
    "max_consumers": -1,
    "max_msg_size": -1,
    "max_msgs": -1,
    "max_msgs_per_subject": 1,
    "name": "KV_inbox_notifications",
    "num_replicas": 1,
    "retention": "limits",
    "storage": "file",
    "subject_delete_marker_ttl": 1000000000,
    "subjects": [
      "$KV.inbox_notifications.>"
    ]
  },
  "buckets/recipients_notifications.json": {
    "allow_atomic": true,
    "allow_direct": false,
    "allow_msg_ttl": true,
    "allow_rollup_hdrs": true,
    "compression": "none",
    "deny_delete": true,
    "deny_purge": false,
    "description": "Whose orders they are, and mails that wait for that",
    "discard": "new",
    "duplicate_window": 120000000000,
    "max_age": 2592000000000000,
    "max_bytes": -1,
    "max_consumers": -1,
    "max_msg_size": -1,
    "max_msgs": -1,
    "max_msgs_per_subject": 1,
    "name": "KV_recipients_notifications",
    "num_replicas": 1,
    "retention": "limits",
    "storage": "file",
    "subject_delete_marker_ttl": 1000000000,
    "subjects": [
      "$KV.recipients_notifications.>"
    ]
  },
  "bundle.json": {
    "catalogue/inventory.json": "{\n  \"service\": \"inventory\",\n  \"facts\": [\n    { \"type\": \"inventory.inventory_reserved.v1\", \"revision\": 1, \"outcome\": [\"effect\"], \"undone_by\": \"inventory.inventory_released\" },\n    { \"type\": \"inventory.inventory_failed.v1\", \"revision\": 1, \"outcome\": [\"failure\"] },\n    { \"type\": \"inventory.inventory_failed.v2\", \"revision\": 1, \"outcome\": [\"failure\"] },\n    { \"type\": \"inventory.inventory_released.v1\", \"revision\": 1, \"outcome\": [\"undo\"] }\n  ],\n  \"reactions\": [\n    { \"subscriber\": \"note-order\", \"on\": \"orders.order_created\", \"majors\": [1], \"emits\": [\"inventory.inventory_reserved\", \"inventory.inventory_failed\"] },\n    { \"subscriber\": \"reserve-stock\", \"on\": \"payments.payment_processed\", \"majors\": [1], \"emits\": [\"inventory.inventory_reserved\", \"inventory.inventory_failed\"] },\n    { \"subscriber\": \"release-stock\", \"on\": \"orders.order_cancelled\", \"majors\": [1], \"emits\": [\"inventory.inventory_released\"] }\n  ],\n  \"needs\": {\n    \"orders.order_created.v1\": \"needs/inventory/orders.order_created.v1.schema.json\",\n    \"payments.payment_processed.v1\": \"needs/inventory/payments.payment_processed.v1.schema.json\",\n    \"orders.order_cancelled.v1\": \"needs/inventory/orders.order_cancelled.v1.schema.json\"\n  }\n}\n",
    "catalogue/notifications.json": "{\n  \"service\": \"notifications\",\n  \"facts\": [],\n  \"reactions\": [\n    { \"subscriber\": \"remember-customer\", \"on\": \"orders.order_created\", \"majors\": [1], \"emits\": [] },\n    { \"subscriber\": \"mail-confirmation\", \"on\": \"orders.order_confirmed\", \"majors\": [1], \"emits\": [] },\n    { \"subscriber\": \"mail-cancellation\", \"on\": \"orders.order_cancelled\", \"majors\": [1], \"emits\": [] },\n    { \"subscriber\": \"mail-refund\", \"on\": \"payments.refund_issued\", \"majors\": [1], \"emits\": [] }\n  ],\n  \"needs\": {\n    \"orders.order_created.v1\": \"needs/notifications/orders.order_created.v1.schema.json\",\n    \"orders.order_confirmed.v1\": \"needs/notifications/orders.order_confirmed.v1.schema.json\",\n    \"orders.order_cancelled.v1\": \"needs/notifications/orders.order_cancelled.v1.schema.json\",\n    \"payments.refund_issued.v1\": \"needs/notifications/payments.refund_issued.v1.schema.json\"\n  }\n}\n",
    "catalogue/orders.json": "{\n  \"service\": \"orders\",\n  \"facts\": [\n    {\n      \"type\": \"orders.order_created.v1\",\n      \"revision\": 1,\n      \"outcome\": [\n        \"entry\",\n        \"effect\"\n      ],\n      \"undone_by\": \"orders.order_cancelled\"\n    },\n    {\n      \"type\": \"orders.order_confirmed.v1\",\n      \"revision\": 1,\n      \"outcome\": [\n        \"end\"\n      ]\n    },\n    {\n      \"type\": \"orders.order_cancelled.v1\",\n      \"revision\": 2,\n      \"outcome\": [\n        \"undo\",\n        \"end\"\n      ]\n    },\n    {\n      \"type\": \"orders.order_overdue.v1\",\n      \"revision\": 1,\n      \"outcome\": [\n        \"note\"\n      ]\n    }\n  ],\n  \"actions\": [\n    {\n      \"name\": \"place-order\",\n      \"emits\": [\n        \"orders.order_created\",\n        \"orders.order_overdue\"\n      ]\n    },\n    {\n      \"name\": \"cancel-order\",\n      \"emits\": [\n        \"orders.order_cancelled\"\n      ]\n    },\n    {\n      \"name\": \"order-deadline\",\n      \"emits\": [\n        \"orders.order_overdue\",\n        \"orders.order_cancelled\"\n      ]\n    }\n  ],\n  \"reactions\": [\n    {\n      \"subscriber\": \"confirm-order\",\n      \"on\": \"inventory.inventory_reserved\",\n      \"majors\": [\n        1\n      ],\n      \"emits\": [\n        \"orders.order_confirmed\"\n      ]\n    },\n    {\n      \"subscriber\": \"cancel-declined-order\",\n      \"on\": \"payments.payment_declined\",\n      \"majors\": [\n        1\n      ],\n      \"emits\": [\n        \"orders.order_cancelled\"\n      ]\n    },\n    {\n      \"subscriber\": \"cancel-refunded-order\",\n      \"on\": \"payments.refund_issued\",\n      \"majors\": [\n        1\n      ],\n      \"emits\": [\n        \"orders.order_cancelled\"\n      ],\n      \"at_most_per_key\": 1\n    },\n    {\n      \"subscriber\": \"cancel-overdue-order\",\n      \"on\": \"orders.order_overdue\",\n      \"majors\": [\n        1\n      ],\n      \"emits\": [\n        \"orders.order_cancelled\"\n      ]\n    }\n  ],\n  \"needs\": {\n    \"inventory.inventory_reserved.v1\": \"needs/orders/inventory.inventory_reserved.v1.schema.json\",\n    \"orders.order_overdue.v1\": \"needs/orders/orders.order_overdue.v1.schema.json\",\n    \"payments.payment_declined.v1\": \"needs/orders/payments.payment_declined.v1.schema.json\",\n    \"payments.refund_issued.v1\": \"needs/orders/payments.refund_issued.v1.schema.json\"\n  }\n}\n",
    "catalogue/payments.json": "{\n  \"service\": \"payments\",\n  \"facts\": [\n    { \"type\": \"payments.payment_processed.v1\", \"revision\": 1, \"outcome\": [\"effect\"], \"undone_by\": \"payments.refund_issued\" },\n    { \"type\": \"payments.payment_declined.v1\", \"revision\": 1, \"outcome\": [\"failure\"] },\n    { \"type\": \"payments.refund_issued.v1\", \"revision\": 2, \"outcome\": [\"undo\"] }\n  ],\n  \"reactions\": [\n    { \"subscriber\": \"charge-customer\", \"on\": \"orders.order_created\", \"majors\": [1], \"emits\": [\"payments.payment_processed\", \"payments.payment_declined\"] },\n    { \"subscriber\": \"refund-failed-order\", \"on\": \"inventory.inventory_failed\", \"majors\": [2], \"lifts\": [1], \"emits\": [\"payments.refund_issued\"] },\n    { \"subscriber\": \"refund-cancelled-order\", \"on\": \"orders.order_cancelled\", \"majors\": [1], \"emits\": [\"payments.refund_issued\"], \"at_most_per_key\": 1 }\n  ],\n  \"needs\": {\n    \"orders.order_created.v1\": \"needs/payments/orders.order_created.v1.schema.json\",\n    \"inventory.inventory_failed.v2\": \"needs/payments/inventory.inventory_failed.v2.schema.json\",\n    \"orders.order_cancelled.v1\": \"needs/payments/orders.order_cancelled.v1.schema.json\"\n  }\n}\n",
    "flows.json": "[\n  {\n    \"name\": \"order\",\n    \"entry\": \"orders.order_created\",\n    \"terminal\": [\n      \"orders.order_confirmed\",\n      \"orders.order_cancelled\"\n    ],\n    \"steps\": [\n      {\n        \"after\": \"orders.order_created\",\n        \"expect\": [\n          \"orders.order_confirmed\",\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 120,\n        \"owner\": \"orders\"\n      },\n      {\n        \"after\": \"orders.order_created\",\n        \"expect\": [\n          \"payments.payment_processed\",\n          \"payments.payment_declined\",\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"payments\"\n      },\n      {\n        \"after\": \"payments.payment_processed\",\n        \"expect\": [\n          \"inventory.inventory_reserved\",\n          \"inventory.inventory_failed\",\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"inventory\"\n      },\n      {\n        \"after\": \"inventory.inventory_reserved\",\n        \"expect\": [\n          \"orders.order_confirmed\",\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"orders\"\n      },\n      {\n        \"after\": \"payments.payment_declined\",\n        \"expect\": [\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"orders\"\n      },\n      {\n        \"after\": \"payments.refund_issued\",\n        \"expect\": [\n          \"orders.order_cancelled\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"orders\"\n      },\n      {\n        \"after\": \"payments.payment_processed\",\n        \"given\": \"inventory.inventory_failed\",\n        \"expect\": [\n          \"payments.refund_issued\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"payments\"\n      },\n      {\n        \"after\": \"payments.payment_processed\",\n        \"given\": \"orders.order_cancelled\",\n        \"expect\": [\n          \"payments.refund_issued\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"payments\"\n      },\n      {\n        \"after\": \"inventory.inventory_reserved\",\n        \"given\": \"orders.order_cancelled\",\n        \"expect\": [\n          \"inventory.inventory_released\"\n        ],\n        \"within_seconds\": 30,\n        \"owner\": \"inventory\"\n      }\n    ]\n  }\n]\n",
    "needs/inventory/orders.order_cancelled.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What inventory reads of orders.order_cancelled.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/inventory/orders.order_created.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What inventory reads of orders.order_created.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"lines\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"lines\": {\n      \"type\": \"array\",\n      \"items\": {\n        \"type\": \"object\",\n        \"required\": [\n          \"sku\",\n          \"quantity\"\n        ],\n        \"properties\": {\n          \"sku\": {\n            \"type\": \"string\"\n          },\n          \"quantity\": {\n            \"type\": \"integer\"\n          }\n        }\n      }\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/inventory/payments.payment_processed.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What inventory reads of payments.payment_processed.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/notifications/orders.order_cancelled.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What notifications reads of orders.order_cancelled.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"reason\": {\n      \"type\": \"string\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-time\"\n  ]\n}\n",
    "needs/notifications/orders.order_confirmed.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What notifications reads of orders.order_confirmed.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-time\"\n  ]\n}\n",
    "needs/notifications/orders.order_created.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What notifications reads of orders.order_created.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"customer_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"customer_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-time\"\n  ]\n}\n",
    "needs/notifications/payments.refund_issued.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What notifications reads of payments.refund_issued.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"amount\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"amount\": {\n      \"type\": \"object\",\n      \"required\": [\n        \"minor\",\n        \"currency\",\n        \"scale\"\n      ],\n      \"properties\": {\n        \"minor\": {\n          \"type\": \"integer\"\n        },\n        \"currency\": {\n          \"type\": \"string\"\n        },\n        \"scale\": {\n          \"type\": \"integer\"\n        }\n      }\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-time\"\n  ]\n}\n",
    "needs/orders/inventory.inventory_reserved.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What orders reads of inventory.inventory_reserved.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/orders/orders.order_overdue.v1.schema.json": "{\n  \"$comment\": \"Written by `meshctl sync`. To edit this file, remove this comment.\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"What orders reads of orders.order_overdue.v1\",\n  \"type\": \"object\",\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\"\n  ]\n}\n",
    "needs/orders/payments.payment_declined.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What orders reads of payments.payment_declined.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"reason\": {\n      \"type\": \"string\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/orders/payments.refund_issued.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What orders reads of payments.refund_issued.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"reason\": {\n      \"type\": \"string\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/payments/inventory.inventory_failed.v2.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What payments reads of inventory.inventory_failed.v2\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"reason\": {\n      \"type\": \"string\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/payments/orders.order_cancelled.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What payments reads of orders.order_cancelled.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "needs/payments/orders.order_created.v1.schema.json": "{\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"title\": \"What payments reads of orders.order_created.v1\",\n  \"type\": \"object\",\n  \"required\": [\n    \"order_id\",\n    \"customer_id\",\n    \"total\"\n  ],\n  \"properties\": {\n    \"order_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"customer_id\": {\n      \"type\": \"string\",\n      \"format\": \"uuid\"\n    },\n    \"total\": {\n      \"type\": \"object\",\n      \"required\": [\n        \"minor\",\n        \"currency\",\n        \"scale\"\n      ],\n      \"properties\": {\n        \"minor\": {\n          \"type\": \"integer\"\n        },\n        \"currency\": {\n          \"type\": \"string\"\n        },\n        \"scale\": {\n          \"type\": \"integer\"\n        }\n      }\n    }\n  },\n  \"x-headers\": [\n    \"ce-id\",\n    \"ce-type\",\n    \"ce-correlationid\"\n  ]\n}\n",
    "personal.json": "{\n  \"fields\": [\"customer_id\"]\n}\n",
    "roles.json": "{\n  \"routes\": {\n    \"orders/cancel-order\": \"POST /orders/{order_id}/cancel\",\n    \"orders/place-order\": \"POST /orders\"\n  }\n}\n",
    "schemas/inventory.inventory_failed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:inventory.inventory_failed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"Nothing is set aside for an order, and nothing will be.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order that gets nothing.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"out_of_stock\",\n          \"description\": \"There is less than the order asks for.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"unknown_sku\",\n          \"description\": \"A SKU that is not kept in stock.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"order_cancelled\",\n          \"description\": \"The order was cancelled before stock was set aside.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    },\n    \"shortages\": {\n      \"description\": \"What was missing, one entry per SKU; empty when the reason is not the stock.\",\n      \"items\": {\n        \"description\": \"A SKU of which there was less than the order asked for.\",\n        \"properties\": {\n          \"available\": {\n            \"description\": \"How many pieces could have been set aside.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 0,\n            \"type\": \"integer\"\n          },\n          \"requested\": {\n            \"description\": \"How many pieces the order asked for.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"sku\": {\n            \"description\": \"What is missing.\",\n            \"pattern\": \"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$\",\n            \"type\": \"string\"\n          }\n        },\n        \"required\": [\n          \"available\",\n          \"requested\",\n          \"sku\"\n        ],\n        \"type\": \"object\"\n      },\n      \"type\": \"array\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"reason\",\n    \"shortages\"\n  ],\n  \"title\": \"InventoryFailed\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"inventory\",\n    \"type\": \"inventory.inventory_failed.v1\"\n  }\n}\n",
    "schemas/inventory.inventory_failed/v1/samples/order-cancelled.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"order_cancelled\",\n  \"shortages\": []\n}\n",
    "schemas/inventory.inventory_failed/v1/samples/out-of-stock.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"out_of_stock\",\n  \"shortages\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"requested\": 4,\n      \"available\": 1\n    },\n    {\n      \"sku\": \"tea.assam_250g\",\n      \"requested\": 1,\n      \"available\": 0\n    }\n  ]\n}\n",
    "schemas/inventory.inventory_failed/v1/samples/unknown-sku.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"unknown_sku\",\n  \"shortages\": [\n    {\n      \"sku\": \"MUG-GREEN\",\n      \"requested\": 2,\n      \"available\": 0\n    }\n  ]\n}\n",
    "schemas/inventory.inventory_failed/v2/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:inventory.inventory_failed:2:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"Nothing is set aside for an order, and nothing will be.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order that gets nothing.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"out_of_stock\",\n          \"description\": \"There is less than the order asks for.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"unknown_sku\",\n          \"description\": \"A SKU that is not kept in stock.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"order_cancelled\",\n          \"description\": \"The order was cancelled before stock was set aside.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    },\n    \"shortages\": {\n      \"description\": \"What was missing, one entry per SKU; empty when the reason is not the stock.\",\n      \"items\": {\n        \"description\": \"A SKU of which there was less than the order asked for.\",\n        \"properties\": {\n          \"missing\": {\n            \"description\": \"How many of them were missing. What is in stock is no part of the fact: it is another number by the time that somebody\\nreads it.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"requested\": {\n            \"description\": \"How many pieces the order asked for.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"sku\": {\n            \"description\": \"What is missing.\",\n            \"pattern\": \"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$\",\n            \"type\": \"string\"\n          }\n        },\n        \"required\": [\n          \"missing\",\n          \"requested\",\n          \"sku\"\n        ],\n        \"type\": \"object\"\n      },\n      \"type\": \"array\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"reason\",\n    \"shortages\"\n  ],\n  \"title\": \"InventoryFailed\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"inventory\",\n    \"type\": \"inventory.inventory_failed.v2\"\n  }\n}\n",
    "schemas/inventory.inventory_failed/v2/samples/order-cancelled.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"order_cancelled\",\n  \"shortages\": []\n}\n",
    "schemas/inventory.inventory_failed/v2/samples/out-of-stock.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"out_of_stock\",\n  \"shortages\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"requested\": 4,\n      \"missing\": 3\n    },\n    {\n      \"sku\": \"tea.assam_250g\",\n      \"requested\": 1,\n      \"missing\": 1\n    }\n  ]\n}\n",
    "schemas/inventory.inventory_failed/v2/samples/unknown-sku.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"unknown_sku\",\n  \"shortages\": [\n    {\n      \"sku\": \"MUG-GREEN\",\n      \"requested\": 2,\n      \"missing\": 2\n    }\n  ]\n}\n",
    "schemas/inventory.inventory_released/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:inventory.inventory_released:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"What was set aside for an order is free again.\",\n  \"properties\": {\n    \"lines\": {\n      \"description\": \"What is free again, one line per SKU.\",\n      \"items\": {\n        \"description\": \"A quantity of one SKU.\",\n        \"properties\": {\n          \"quantity\": {\n            \"description\": \"How many pieces.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"sku\": {\n            \"description\": \"What.\",\n            \"pattern\": \"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$\",\n            \"type\": \"string\"\n          }\n        },\n        \"required\": [\n          \"quantity\",\n          \"sku\"\n        ],\n        \"type\": \"object\"\n      },\n      \"minItems\": 1,\n      \"type\": \"array\"\n    },\n    \"order_id\": {\n      \"description\": \"The order that it was set aside for.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reservation_id\": {\n      \"description\": \"The reservation that was undone.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"lines\",\n    \"order_id\",\n    \"reservation_id\"\n  ],\n  \"title\": \"InventoryReleased\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"inventory\",\n    \"type\": \"inventory.inventory_released.v1\"\n  }\n}\n",
    "schemas/inventory.inventory_released/v1/samples/two-lines.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reservation_id\": \"01999c3e-5a40-8c90-8d5e-1f2a3b4c5d6e\",\n  \"lines\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"quantity\": 4\n    },\n    {\n      \"sku\": \"tea.assam_250g\",\n      \"quantity\": 1\n    }\n  ]\n}\n",
    "schemas/inventory.inventory_reserved/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:inventory.inventory_reserved:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"Every line of an order is set aside in stock.\",\n  \"properties\": {\n    \"lines\": {\n      \"description\": \"What is set aside, one line per SKU.\",\n      \"items\": {\n        \"description\": \"A quantity of one SKU.\",\n        \"properties\": {\n          \"quantity\": {\n            \"description\": \"How many pieces.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"sku\": {\n            \"description\": \"What.\",\n            \"pattern\": \"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$\",\n            \"type\": \"string\"\n          }\n        },\n        \"required\": [\n          \"quantity\",\n          \"sku\"\n        ],\n        \"type\": \"object\"\n      },\n      \"minItems\": 1,\n      \"type\": \"array\"\n    },\n    \"order_id\": {\n      \"description\": \"The order that it is set aside for.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reservation_id\": {\n      \"description\": \"The reservation, one per order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"lines\",\n    \"order_id\",\n    \"reservation_id\"\n  ],\n  \"title\": \"InventoryReserved\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"effect\"\n    ],\n    \"publisher\": \"inventory\",\n    \"type\": \"inventory.inventory_reserved.v1\",\n    \"undone_by\": \"inventory.inventory_released\"\n  }\n}\n",
    "schemas/inventory.inventory_reserved/v1/samples/two-lines.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reservation_id\": \"01999c3e-5a40-8c90-8d5e-1f2a3b4c5d6e\",\n  \"lines\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"quantity\": 4\n    },\n    {\n      \"sku\": \"tea.assam_250g\",\n      \"quantity\": 1\n    }\n  ]\n}\n",
    "schemas/lock.json": "{\n  \"inventory.inventory_failed/v1/r1.schema.json\": \"edb20578fccc6ecf65a9f87824e63447ba35f03df8c7b21fafed3553889be418\",\n  \"inventory.inventory_failed/v1/samples/order-cancelled.json\": \"95b5c75d70bb385ab320af187029ec925e21adad59dd3489c9567183a1a0c7a7\",\n  \"inventory.inventory_failed/v1/samples/out-of-stock.json\": \"46e3dd760f862547770110fc0624f01ea9ebe19563fcc6af70094e26cfcecc71\",\n  \"inventory.inventory_failed/v1/samples/unknown-sku.json\": \"927b85c3e33b1241a2d441bc4e17dfc380dabb28a50e8ba3f7b8ddedf1c40401\",\n  \"inventory.inventory_failed/v2/r1.schema.json\": \"b5bb4ef23fa611fa5c3361a93fdee1d63c8d03cca30c2ca59449f969e5485e25\",\n  \"inventory.inventory_failed/v2/samples/order-cancelled.json\": \"95b5c75d70bb385ab320af187029ec925e21adad59dd3489c9567183a1a0c7a7\",\n  \"inventory.inventory_failed/v2/samples/out-of-stock.json\": \"2af2373c8beb1b246c636a8db1e58a376bb31d8c4c1109107a9d8aaa8691238a\",\n  \"inventory.inventory_failed/v2/samples/unknown-sku.json\": \"6f4dc4fa8fece718eed91df1d01ecfe042e99ef5fac72510e79bddb5c89c4581\",\n  \"inventory.inventory_released/v1/r1.schema.json\": \"56f63e22aa1bdc6f80fa0a9b3064a9e7ae21b9b33a09b66180f98ea94c0ad237\",\n  \"inventory.inventory_released/v1/samples/two-lines.json\": \"37c51e487ad1bc43283b3985d1108476deba6cfcf60cad27582041b04c41fdbb\",\n  \"inventory.inventory_reserved/v1/r1.schema.json\": \"297e0ebbb9f25f3665d52d24a2f7c9a417489482c46b736de5c781c3f94312a6\",\n  \"inventory.inventory_reserved/v1/samples/two-lines.json\": \"37c51e487ad1bc43283b3985d1108476deba6cfcf60cad27582041b04c41fdbb\",\n  \"orders.order_cancelled/v1/r1.schema.json\": \"07c6fe9b7ccc7f737e0965130953dc1d07ca636cae571f13ca76baf7ce62e226\",\n  \"orders.order_cancelled/v1/r2.schema.json\": \"ce97b53829c77bade6d63cbc3a6eebdb72cbb1261b9f7634e4d2d5311ea4aa02\",\n  \"orders.order_cancelled/v1/samples/customer.json\": \"6f54f26a4d57ef97b2cb64d14275b689d0c88b28223fad5a122426c1550bea6d\",\n  \"orders.order_cancelled/v1/samples/deadline.json\": \"9d18b54fe180acd78cbc8d95813b6cd805c23da698b0d0f6b794b5bb64c39f77\",\n  \"orders.order_cancelled/v1/samples/out-of-stock.json\": \"516bbdf872d54e9a35984e450cbaa3a1aa342592f4b24b512c518f28444f3104\",\n  \"orders.order_cancelled/v1/samples/payment-declined.json\": \"911d43f0d23e6f618ed388aa191f977ef50274a85b5126e3d086a35bce50623b\",\n  \"orders.order_cancelled/v1/samples/unknown-sku.json\": \"4799cff30038baded2218db64a34ab25e0e1f069c39fa90c57074a91684afb25\",\n  \"orders.order_confirmed/v1/r1.schema.json\": \"64ace76c86dfc6259b53df5032c49e93587e69fbc32bfe25a610cf1874f96f86\",\n  \"orders.order_confirmed/v1/samples/confirmed.json\": \"6d403875a550111d8a3308504b5d4e059c8b97a1cb8145b81e5ad1dde7d30f50\",\n  \"orders.order_created/v1/r1.schema.json\": \"69349c0cde1bc65cad4dbb6bae2de6da7e921cba28f3747b04ece7da7c5cd494\",\n  \"orders.order_created/v1/samples/dinar-has-three-digits.json\": \"6c0979371779cb4f3acc330441b68c8f11a656d6294cb82372b13002f5460e23\",\n  \"orders.order_created/v1/samples/one-line.json\": \"3b50f4e630c81da51ae23795fabc38479893cd36d3af3ed7f77d8f2ba5029f6a\",\n  \"orders.order_created/v1/samples/three-lines.json\": \"d97e216012cee0cc6e8def6ddb3c62d13c7675d512d99eed52eb6720b9a5e7d9\",\n  \"orders.order_created/v1/samples/yen-has-no-minor-unit.json\": \"e4a0622189156967e5aa7f870e9c92eb23f2f58de7bad6f44f516b5094ae6d81\",\n  \"orders.order_overdue/v1/r1.schema.json\": \"04876da3f365b36225367a43883f44b1ad6dd423385f5cc3c68c4872e216528a\",\n  \"orders.order_overdue/v1/samples/overdue.json\": \"6d403875a550111d8a3308504b5d4e059c8b97a1cb8145b81e5ad1dde7d30f50\",\n  \"payments.payment_declined/v1/r1.schema.json\": \"5733ca3e5d9d8be69ab473298f6e2903335b93ee37c5ba4901eeb24f38359cf7\",\n  \"payments.payment_declined/v1/samples/currency-mismatch.json\": \"50f4cac66ebc95ce3e7aaa1f79f38728972c168d2853267fdc7d52fe0cdece00\",\n  \"payments.payment_declined/v1/samples/insufficient-funds.json\": \"1cea798d1e01290027551a5d82829150ef27774607646c6aeb3c7ee56b3d927a\",\n  \"payments.payment_declined/v1/samples/order-cancelled.json\": \"c760cb4acce3c77c2858dd3d2f00c99b6a3fea5ac8b771c626b1423ce8a20ef2\",\n  \"payments.payment_declined/v1/samples/unknown-account.json\": \"c0995af504a6436479a58326a3f1960694d35db3efe59515cef60ccd09e6c221\",\n  \"payments.payment_processed/v1/r1.schema.json\": \"33f44bf06ad6e6b770cc79bb58c9825009919832082c1d63442ab71b0f805a6e\",\n  \"payments.payment_processed/v1/samples/charged.json\": \"295e59184d5190e421ee68afc385f1b938a3cee6eb347d59076d78e766613676\",\n  \"payments.payment_processed/v1/samples/largest-amount.json\": \"ef7f4927cb93dabd20a5b5bb90a23acd846bbec43766e4d10a69672f010b8463\",\n  \"payments.refund_issued/v1/r1.schema.json\": \"c6ff417e85edee3accf203d229362364bcd50a60449332545d1985833d1e9675\",\n  \"payments.refund_issued/v1/r2.schema.json\": \"77698103ddf9684d8385ad4d187d36ddf8a109a352bd3c6c15325958a17d3b48\",\n  \"payments.refund_issued/v1/samples/inventory-failed.json\": \"f2c48c4854c9fa5a43c56b6ee57127c3f59154462655e04586b0a6af8e433533\",\n  \"payments.refund_issued/v1/samples/order-cancelled.json\": \"b05a90eff021abc2db93ab8c5a0aeda1352252184450e455a26af7e69599c949\",\n  \"payments.refund_issued/v1/samples/unknown-sku.json\": \"b8651030991bc6b1de430728f9709b47c9f779a463183b49655273e945522717\"\n}\n",
    "schemas/orders.order_cancelled/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_cancelled:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order will not be delivered. Whoever charged or reserved for it undoes that.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order, also the key and the correlation id.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"payment_declined\",\n          \"description\": \"The payment was declined.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"out_of_stock\",\n          \"description\": \"Not every line could be reserved.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"customer\",\n          \"description\": \"The customer asked for it.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"deadline\",\n          \"description\": \"The flow did not end in time.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"title\": \"OrderCancelled\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\",\n      \"end\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_cancelled.v1\"\n  }\n}\n",
    "schemas/orders.order_cancelled/v1/r2.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_cancelled:1:2\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order will not be delivered. Whoever charged or reserved for it undoes that.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order, also the key and the correlation id.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"payment_declined\",\n          \"description\": \"The payment was declined.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"out_of_stock\",\n          \"description\": \"Not every line could be reserved.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"customer\",\n          \"description\": \"The customer asked for it.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"deadline\",\n          \"description\": \"The flow did not end in time.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"unknown_sku\",\n          \"description\": \"A line names a SKU that is not kept in stock.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    }\n  },\n  \"required\": [\n    \"order_id\",\n    \"reason\"\n  ],\n  \"title\": \"OrderCancelled\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\",\n      \"end\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_cancelled.v1\"\n  }\n}\n",
    "schemas/orders.order_cancelled/v1/samples/customer.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"customer\"\n}\n",
    "schemas/orders.order_cancelled/v1/samples/deadline.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"deadline\"\n}\n",
    "schemas/orders.order_cancelled/v1/samples/out-of-stock.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"out_of_stock\"\n}\n",
    "schemas/orders.order_cancelled/v1/samples/payment-declined.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"payment_declined\"\n}\n",
    "schemas/orders.order_cancelled/v1/samples/unknown-sku.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"reason\": \"unknown_sku\"\n}\n",
    "schemas/orders.order_confirmed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_confirmed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order is paid and its stock is reserved: it will be delivered.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order, also the key and the correlation id.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderConfirmed\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"end\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_confirmed.v1\"\n  }\n}\n",
    "schemas/orders.order_confirmed/v1/samples/confirmed.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\"\n}\n",
    "schemas/orders.order_created/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_created:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A customer placed an order. It is pending: payment and stock are still to be settled.\",\n  \"properties\": {\n    \"customer_id\": {\n      \"description\": \"Who ordered and will be charged.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"lines\": {\n      \"description\": \"What was ordered, one line per SKU.\",\n      \"items\": {\n        \"description\": \"One position of an order.\",\n        \"properties\": {\n          \"quantity\": {\n            \"description\": \"How many pieces.\",\n            \"format\": \"uint32\",\n            \"maximum\": 4294967295,\n            \"minimum\": 1,\n            \"type\": \"integer\"\n          },\n          \"sku\": {\n            \"description\": \"What is ordered.\",\n            \"pattern\": \"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$\",\n            \"type\": \"string\"\n          },\n          \"unit_price\": {\n            \"description\": \"Price of one piece, in the currency of the order's total.\",\n            \"properties\": {\n              \"currency\": {\n                \"description\": \"ISO 4217 code.\",\n                \"pattern\": \"^[A-Z]{3}$\",\n                \"type\": \"string\"\n              },\n              \"minor\": {\n                \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n                \"format\": \"int64\",\n                \"maximum\": 9007199254740991,\n                \"minimum\": -9007199254740991,\n                \"type\": \"integer\"\n              },\n              \"scale\": {\n                \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n                \"format\": \"uint8\",\n                \"maximum\": 9,\n                \"minimum\": 0,\n                \"type\": \"integer\"\n              }\n            },\n            \"required\": [\n              \"currency\",\n              \"minor\",\n              \"scale\"\n            ],\n            \"type\": \"object\"\n          }\n        },\n        \"required\": [\n          \"quantity\",\n          \"sku\",\n          \"unit_price\"\n        ],\n        \"type\": \"object\"\n      },\n      \"minItems\": 1,\n      \"type\": \"array\"\n    },\n    \"order_id\": {\n      \"description\": \"The order, also the key and the correlation id of its whole flow.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"total\": {\n      \"description\": \"What the customer is charged: the sum of quantity times unit price over all lines.\",\n      \"properties\": {\n        \"currency\": {\n          \"description\": \"ISO 4217 code.\",\n          \"pattern\": \"^[A-Z]{3}$\",\n          \"type\": \"string\"\n        },\n        \"minor\": {\n          \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n          \"format\": \"int64\",\n          \"maximum\": 9007199254740991,\n          \"minimum\": -9007199254740991,\n          \"type\": \"integer\"\n        },\n        \"scale\": {\n          \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n          \"format\": \"uint8\",\n          \"maximum\": 9,\n          \"minimum\": 0,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"currency\",\n        \"minor\",\n        \"scale\"\n      ],\n      \"type\": \"object\"\n    }\n  },\n  \"required\": [\n    \"customer_id\",\n    \"lines\",\n    \"order_id\",\n    \"total\"\n  ],\n  \"title\": \"OrderCreated\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"entry\",\n      \"effect\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_created.v1\",\n    \"undone_by\": \"orders.order_cancelled\"\n  }\n}\n",
    "schemas/orders.order_created/v1/samples/dinar-has-three-digits.json": "{\n  \"order_id\": \"01999c40-2e88-7f03-b1c6-90ad4e3f7755\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"total\": {\n    \"minor\": 9000,\n    \"currency\": \"KWD\",\n    \"scale\": 3\n  },\n  \"lines\": [\n    {\n      \"sku\": \"DATES-1KG\",\n      \"quantity\": 2,\n      \"unit_price\": {\n        \"minor\": 4500,\n        \"currency\": \"KWD\",\n        \"scale\": 3\n      }\n    }\n  ]\n}\n",
    "schemas/orders.order_created/v1/samples/one-line.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"total\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"lines\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"quantity\": 1,\n      \"unit_price\": {\n        \"minor\": 1999,\n        \"currency\": \"EUR\",\n        \"scale\": 2\n      }\n    }\n  ]\n}\n",
    "schemas/orders.order_created/v1/samples/three-lines.json": "{\n  \"order_id\": \"01999c3f-0d10-7ab4-8e09-2b7a5cf01d42\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"total\": {\n    \"minor\": 11446,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"lines\": [\n    {\n      \"sku\": \"MUG-BLUE\",\n      \"quantity\": 4,\n      \"unit_price\": {\n        \"minor\": 1999,\n        \"currency\": \"EUR\",\n        \"scale\": 2\n      }\n    },\n    {\n      \"sku\": \"tea.assam_250g\",\n      \"quantity\": 1,\n      \"unit_price\": {\n        \"minor\": 1250,\n        \"currency\": \"EUR\",\n        \"scale\": 2\n      }\n    },\n    {\n      \"sku\": \"7up-can\",\n      \"quantity\": 20,\n      \"unit_price\": {\n        \"minor\": 110,\n        \"currency\": \"EUR\",\n        \"scale\": 2\n      }\n    }\n  ]\n}\n",
    "schemas/orders.order_created/v1/samples/yen-has-no-minor-unit.json": "{\n  \"order_id\": \"01999c40-2e88-7f03-b1c6-90ad4e3f7755\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"total\": {\n    \"minor\": 3400,\n    \"currency\": \"JPY\",\n    \"scale\": 0\n  },\n  \"lines\": [\n    {\n      \"sku\": \"KINTSUGI-KIT\",\n      \"quantity\": 1,\n      \"unit_price\": {\n        \"minor\": 3400,\n        \"currency\": \"JPY\",\n        \"scale\": 0\n      }\n    }\n  ]\n}\n",
    "schemas/orders.order_overdue/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:orders.order_overdue:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The order's deadline has passed. If it is still pending, it is cancelled.\",\n  \"properties\": {\n    \"order_id\": {\n      \"description\": \"The order, also the key and the correlation id.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"order_id\"\n  ],\n  \"title\": \"OrderOverdue\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"note\"\n    ],\n    \"publisher\": \"orders\",\n    \"type\": \"orders.order_overdue.v1\"\n  }\n}\n",
    "schemas/orders.order_overdue/v1/samples/overdue.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\"\n}\n",
    "schemas/payments.payment_declined/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.payment_declined:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The customer's account was not debited, and will not be for this order.\",\n  \"properties\": {\n    \"amount\": {\n      \"description\": \"What should have been debited.\",\n      \"properties\": {\n        \"currency\": {\n          \"description\": \"ISO 4217 code.\",\n          \"pattern\": \"^[A-Z]{3}$\",\n          \"type\": \"string\"\n        },\n        \"minor\": {\n          \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n          \"format\": \"int64\",\n          \"maximum\": 9007199254740991,\n          \"minimum\": -9007199254740991,\n          \"type\": \"integer\"\n        },\n        \"scale\": {\n          \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n          \"format\": \"uint8\",\n          \"maximum\": 9,\n          \"minimum\": 0,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"currency\",\n        \"minor\",\n        \"scale\"\n      ],\n      \"type\": \"object\"\n    },\n    \"customer_id\": {\n      \"description\": \"Whose account was asked for.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"order_id\": {\n      \"description\": \"The order that is not paid for.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"insufficient_funds\",\n          \"description\": \"The balance is below the amount.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"unknown_account\",\n          \"description\": \"The customer has no account.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"currency_mismatch\",\n          \"description\": \"The account is held in another currency.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"order_cancelled\",\n          \"description\": \"The order was cancelled before it was paid.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why not. An open set: readers must expect codes that are added later.\"\n    }\n  },\n  \"required\": [\n    \"amount\",\n    \"customer_id\",\n    \"order_id\",\n    \"reason\"\n  ],\n  \"title\": \"PaymentDeclined\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"failure\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.payment_declined.v1\"\n  }\n}\n",
    "schemas/payments.payment_declined/v1/samples/currency-mismatch.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"currency_mismatch\"\n}\n",
    "schemas/payments.payment_declined/v1/samples/insufficient-funds.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"insufficient_funds\"\n}\n",
    "schemas/payments.payment_declined/v1/samples/order-cancelled.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"order_cancelled\"\n}\n",
    "schemas/payments.payment_declined/v1/samples/unknown-account.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"unknown_account\"\n}\n",
    "schemas/payments.payment_processed/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.payment_processed:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"The customer's account was debited for an order.\",\n  \"properties\": {\n    \"amount\": {\n      \"description\": \"What was debited.\",\n      \"properties\": {\n        \"currency\": {\n          \"description\": \"ISO 4217 code.\",\n          \"pattern\": \"^[A-Z]{3}$\",\n          \"type\": \"string\"\n        },\n        \"minor\": {\n          \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n          \"format\": \"int64\",\n          \"maximum\": 9007199254740991,\n          \"minimum\": -9007199254740991,\n          \"type\": \"integer\"\n        },\n        \"scale\": {\n          \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n          \"format\": \"uint8\",\n          \"maximum\": 9,\n          \"minimum\": 0,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"currency\",\n        \"minor\",\n        \"scale\"\n      ],\n      \"type\": \"object\"\n    },\n    \"customer_id\": {\n      \"description\": \"Whose account was debited.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"order_id\": {\n      \"description\": \"The order that was paid for.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"payment_id\": {\n      \"description\": \"The payment, one per order.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"amount\",\n    \"customer_id\",\n    \"order_id\",\n    \"payment_id\"\n  ],\n  \"title\": \"PaymentProcessed\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"effect\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.payment_processed.v1\",\n    \"undone_by\": \"payments.refund_issued\"\n  }\n}\n",
    "schemas/payments.payment_processed/v1/samples/charged.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"payment_id\": \"01999c3e-5a40-8b1e-9d07-5a2c77f0e3b6\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  }\n}\n",
    "schemas/payments.payment_processed/v1/samples/largest-amount.json": "{\n  \"order_id\": \"01999c3f-0d10-7ab4-8e09-2b7a5cf01d42\",\n  \"payment_id\": \"01999c3e-5a40-8b1e-9d07-5a2c77f0e3b6\",\n  \"customer_id\": \"01998f10-77a2-7d35-8b44-0e5c1a2f9b08\",\n  \"amount\": {\n    \"minor\": 9007199254740991,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  }\n}\n",
    "schemas/payments.refund_issued/v1/r1.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.refund_issued:1:1\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A payment was credited back to the customer's account, once and in full.\",\n  \"properties\": {\n    \"amount\": {\n      \"description\": \"What was credited.\",\n      \"properties\": {\n        \"currency\": {\n          \"description\": \"ISO 4217 code.\",\n          \"pattern\": \"^[A-Z]{3}$\",\n          \"type\": \"string\"\n        },\n        \"minor\": {\n          \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n          \"format\": \"int64\",\n          \"maximum\": 9007199254740991,\n          \"minimum\": -9007199254740991,\n          \"type\": \"integer\"\n        },\n        \"scale\": {\n          \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n          \"format\": \"uint8\",\n          \"maximum\": 9,\n          \"minimum\": 0,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"currency\",\n        \"minor\",\n        \"scale\"\n      ],\n      \"type\": \"object\"\n    },\n    \"order_id\": {\n      \"description\": \"The order whose payment was undone.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"payment_id\": {\n      \"description\": \"The payment that was undone.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"inventory_failed\",\n          \"description\": \"The stock could not be reserved.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"order_cancelled\",\n          \"description\": \"The order was cancelled.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    },\n    \"refund_id\": {\n      \"description\": \"The refund, one per payment.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"amount\",\n    \"order_id\",\n    \"payment_id\",\n    \"reason\",\n    \"refund_id\"\n  ],\n  \"title\": \"RefundIssued\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.refund_issued.v1\"\n  }\n}\n",
    "schemas/payments.refund_issued/v1/r2.schema.json": "{\n  \"$id\": \"urn:mesh:schema:payments.refund_issued:1:2\",\n  \"$schema\": \"https://json-schema.org/draft/2020-12/schema\",\n  \"description\": \"A payment was credited back to the customer's account, once and in full.\",\n  \"properties\": {\n    \"amount\": {\n      \"description\": \"What was credited.\",\n      \"properties\": {\n        \"currency\": {\n          \"description\": \"ISO 4217 code.\",\n          \"pattern\": \"^[A-Z]{3}$\",\n          \"type\": \"string\"\n        },\n        \"minor\": {\n          \"description\": \"The amount in minor units: 1999 at scale 2 is 19.99. Within ±(2^53 - 1).\",\n          \"format\": \"int64\",\n          \"maximum\": 9007199254740991,\n          \"minimum\": -9007199254740991,\n          \"type\": \"integer\"\n        },\n        \"scale\": {\n          \"description\": \"Decimal digits of the minor unit: 2 for EUR, 0 for JPY.\",\n          \"format\": \"uint8\",\n          \"maximum\": 9,\n          \"minimum\": 0,\n          \"type\": \"integer\"\n        }\n      },\n      \"required\": [\n        \"currency\",\n        \"minor\",\n        \"scale\"\n      ],\n      \"type\": \"object\"\n    },\n    \"order_id\": {\n      \"description\": \"The order whose payment was undone.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"payment_id\": {\n      \"description\": \"The payment that was undone.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    },\n    \"reason\": {\n      \"anyOf\": [\n        {\n          \"const\": \"inventory_failed\",\n          \"description\": \"The stock could not be reserved.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"order_cancelled\",\n          \"description\": \"The order was cancelled.\",\n          \"type\": \"string\"\n        },\n        {\n          \"const\": \"unknown_sku\",\n          \"description\": \"The order names a SKU that is not kept in stock.\",\n          \"type\": \"string\"\n        },\n        {\n          \"description\": \"Any other code, kept as it came.\",\n          \"type\": \"string\"\n        }\n      ],\n      \"description\": \"Why. An open set: readers must expect codes that are added later.\"\n    },\n    \"refund_id\": {\n      \"description\": \"The refund, one per payment.\",\n      \"format\": \"uuid\",\n      \"type\": \"string\"\n    }\n  },\n  \"required\": [\n    \"amount\",\n    \"order_id\",\n    \"payment_id\",\n    \"reason\",\n    \"refund_id\"\n  ],\n  \"title\": \"RefundIssued\",\n  \"type\": \"object\",\n  \"x-event\": {\n    \"key\": \"order_id\",\n    \"outcome\": [\n      \"undo\"\n    ],\n    \"publisher\": \"payments\",\n    \"type\": \"payments.refund_issued.v1\"\n  }\n}\n",
    "schemas/payments.refund_issued/v1/samples/inventory-failed.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"payment_id\": \"01999c3e-5a40-8b1e-9d07-5a2c77f0e3b6\",\n  \"refund_id\": \"01999c3e-5a40-8f42-a3b9-c01d2e4f6a87\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"inventory_failed\"\n}\n",
    "schemas/payments.refund_issued/v1/samples/order-cancelled.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"payment_id\": \"01999c3e-5a40-8b1e-9d07-5a2c77f0e3b6\",\n  \"refund_id\": \"01999c3e-5a40-8f42-a3b9-c01d2e4f6a87\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"order_cancelled\"\n}\n",
    "schemas/payments.refund_issued/v1/samples/unknown-sku.json": "{\n  \"order_id\": \"01999c3e-5a40-7c1d-9a52-6f1d0c9b7e11\",\n  \"payment_id\": \"01999c3e-5a40-8b1e-9d07-5a2c77f0e3b6\",\n  \"refund_id\": \"01999c3e-5a40-8f42-a3b9-c01d2e4f6a87\",\n  \"amount\": {\n    \"minor\": 1999,\n    \"currency\": \"EUR\",\n    \"scale\": 2\n  },\n  \"reason\": \"unknown_sku\"\n}\n"
  },
  "consumers/inventory.json": {
    "ack_policy": "explicit",
    "ack_wait": 30000000000,
    "deliver_policy": "all",
    "description": "What reserves and releases",
    "durable_name": "inventory",
    "filter_subjects": [
      "evt.orders.order_cancelled.*.*",
      "evt.orders.order_created.*.*",
      "evt.payments.payment_processed.*.*"
    ],
    "max_ack_pending": 1000,
    "max_deliver": -1,
    "max_waiting": 64,
    "metadata": {
      "mesh.key_order": "across_subscribers",
      "mesh.order": "across_replicas"
    },
    "name": "inventory",
    "num_replicas": 0,
    "replay_policy": "instant"
  },
  "consumers/notifications.json": {
    "ack_policy": "explicit",
    "ack_wait": 30000000000,
    "description": "What customers are told",
    "durable_name": "notifications",
    "filter_subjects": [
      "evt.orders.order_cancelled.*.*",
      "evt.orders.order_confirmed.*.*",
      "evt.orders.order_created.*.*",
      "evt.payments.refund_issued.*.*"
    ],
    "max_ack_pending": 1000,
    "max_deliver": -1,
    "max_waiting": 64,
    "metadata": {
      "mesh.order": "across_replicas"
    },
    "name": "notifications",
    "num_replicas": 0,
    "replay_policy": "instant"
  },
  "consumers/orders.json": {
    "ack_policy": "explicit",
    "ack_wait": 30000000000,
    "deliver_policy": "all",
    "description": "What ends an order",
    "durable_name": "orders",
    "filter_subjects": [
      "evt.inventory.inventory_reserved.*.*",
      "evt.orders.order_overdue.*.*",
      "evt.payments.payment_declined.*.*",
      "evt.payments.refund_issued.*.*"
    ],
    "max_ack_pending": 1000,
    "max_deliver": -1,
    "max_waiting": 64,
    "metadata": {
      "mesh.key_order": "across_subscribers",
      "mesh.order": "across_replicas"
    },
    "name": "orders",
    "num_replicas": 0,
    "replay_policy": "instant"
  },
  "consumers/payments.json": {
    "ack_policy": "explicit",
    "ack_wait": 30000000000,
    "deliver_policy": "all",
    "description": "What charges and refunds",
    "durable_name": "payments",
    "filter_subjects": [
      "evt.inventory.inventory_failed.*.*",
      "evt.orders.order_cancelled.*.*",
      "evt.orders.order_created.*.*"
    ],
    "max_ack_pending": 1000,
    "max_deliver": -1,
    "max_waiting": 64,
    "metadata": {
      "mesh.key_order": "across_subscribers",
      "mesh.order": "across_replicas"
    },
    "name": "payments",
    "num_replicas": 0,
    "replay_policy": "instant"
  },
  "users.json": {
    "users": [
      {
        "inbox_prefix": "_INBOX_inventory",
        "name": "inventory",
        "permissions": {
          "allow_responses": false,
          "publish": {
            "allow": [
              "evt.inventory.>",
              "$JS.API.STREAM.INFO.EVT",
              "$JS.API.STREAM.MSG.GET.EVT",
              "$JS.API.CONSUMER.INFO.EVT.inventory",
              "$JS.API.CONSUMER.MSG.NEXT.EVT.inventory",
              "$JS.API.CONSUMER.UNPIN.EVT.inventory",
              "$JS.API.CONSUMER.RESET.EVT.inventory",
              "$JS.ACK.EVT.inventory.>",
              "$JS.ACK.*.*.EVT.inventory.>",
              "mesh.wake.inventory",
              "mesh.replicas.inventory",
              "mesh.ops.inventory",
              "mesh.ops.inventory.events",
              "_INBOX_operator.>",
              "_INBOX.>"
            ]
          },
          "subscribe": {
            "allow": [
              "_INBOX_inventory.>",
              "mesh.wake.inventory",
              "mesh.replicas.inventory",
              "mesh.ctl.inventory.>",
              "$SRV.>"
            ]
          }
        }
      },
      {
        "inbox_prefix": "_INBOX_notifications",
        "name": "notifications",
        "permissions": {
          "allow_responses": false,
          "publish": {
            "allow": [
              "$JS.API.STREAM.INFO.EVT",
              "$JS.API.STREAM.MSG.GET.EVT",
              "$JS.API.STREAM.INFO.KV_dead_notifications",
              "$JS.API.STREAM.MSG.GET.KV_dead_notifications",
              "$KV.dead_notifications.>",
              "$JS.API.STREAM.INFO.KV_inbox_notifications",
              "$JS.API.STREAM.MSG.GET.KV_inbox_notifications",
              "$KV.inbox_notifications.>",
              "$JS.API.STREAM.INFO.KV_recipients_notifications",
              "$JS.API.STREAM.MSG.GET.KV_recipients_notifications",
              "$KV.recipients_notifications.>",
              "$JS.API.CONSUMER.INFO.EVT.notifications",
              "$JS.API.CONSUMER.MSG.NEXT.EVT.notifications",
              "$JS.API.CONSUMER.UNPIN.EVT.notifications",
              "$JS.ACK.EVT.notifications.>",
              "$JS.ACK.*.*.EVT.notifications.>",
              "mesh.replicas.notifications",
              "mesh.ops.notifications",
              "mesh.ops.notifications.events",
              "_INBOX_operator.>",
              "_INBOX.>"
            ]
          },
          "subscribe": {
            "allow": [
              "_INBOX_notifications.>",
              "mesh.replicas.notifications",
              "mesh.ctl.notifications.>",
              "$SRV.>"
            ]
          }
        }
      },
      {
        "inbox_prefix": "_INBOX_orders",
        "name": "orders",
        "permissions": {
          "allow_responses": false,
          "publish": {
            "allow": [
              "evt.orders.>",
              "$JS.API.STREAM.INFO.EVT",
              "$JS.API.STREAM.MSG.GET.EVT",
              "$JS.API.CONSUMER.INFO.EVT.orders",
              "$JS.API.CONSUMER.MSG.NEXT.EVT.orders",
              "$JS.API.CONSUMER.UNPIN.EVT.orders",
              "$JS.API.CONSUMER.RESET.EVT.orders",
              "$JS.ACK.EVT.orders.>",
              "$JS.ACK.*.*.EVT.orders.>",
              "mesh.wake.orders",
              "mesh.replicas.orders",
              "mesh.ops.orders",
              "mesh.ops.orders.events",
              "_INBOX_operator.>",
              "_INBOX.>"
            ]
          },
          "subscribe": {
            "allow": [
              "_INBOX_orders.>",
              "mesh.wake.orders",
              "mesh.replicas.orders",
              "mesh.ctl.orders.>",
              "$SRV.>"
            ]
          }
        }
      },
      {
        "inbox_prefix": "_INBOX_payments",
        "name": "payments",
        "permissions": {
          "allow_responses": false,
          "publish": {
            "allow": [
              "evt.payments.>",
              "$JS.API.STREAM.INFO.EVT",
              "$JS.API.STREAM.MSG.GET.EVT",
              "$JS.API.CONSUMER.INFO.EVT.payments",
              "$JS.API.CONSUMER.MSG.NEXT.EVT.payments",
              "$JS.API.CONSUMER.UNPIN.EVT.payments",
              "$JS.API.CONSUMER.RESET.EVT.payments",
              "$JS.ACK.EVT.payments.>",
              "$JS.ACK.*.*.EVT.payments.>",
              "mesh.wake.payments",
              "mesh.replicas.payments",
              "mesh.ops.payments",
              "mesh.ops.payments.events",
              "_INBOX_operator.>",
              "_INBOX.>"
            ]
          },
          "subscribe": {
            "allow": [
              "_INBOX_payments.>",
              "mesh.wake.payments",
              "mesh.replicas.payments",
              "mesh.ctl.payments.>",
              "$SRV.>"
            ]
          }
        }
      }
    ]
  }
}
{{- end }}
