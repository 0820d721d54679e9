# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "inventory"
image:
  repository: shop/inventory
nats:
  existingSecret: inventory-nats
database:
  existingSecret: inventory-app
provisioning:
  service: "inventory"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "What reserves and releases"
    durable_name: "inventory"
    filter_subjects: ["evt.orders.order_cancelled.v1.*","evt.orders.order_created.v1.*","evt.payments.payment_processed.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "inventory"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"inventory.inventory_reserved.v1","undone_by":"inventory.inventory_released"},{"outcome":["failure"],"revision":1,"type":"inventory.inventory_failed.v1"},{"outcome":["failure"],"revision":1,"type":"inventory.inventory_failed.v2"},{"outcome":["undo"],"revision":1,"type":"inventory.inventory_released.v1"}],"needs":{"orders.order_cancelled.v1":"needs/inventory/orders.order_cancelled.v1.schema.json","orders.order_created.v1":"needs/inventory/orders.order_created.v1.schema.json","payments.payment_processed.v1":"needs/inventory/payments.payment_processed.v1.schema.json"},"reactions":[{"emits":["inventory.inventory_reserved","inventory.inventory_failed"],"majors":[1],"on":"orders.order_created","subscriber":"note-order"},{"emits":["inventory.inventory_reserved","inventory.inventory_failed"],"majors":[1],"on":"payments.payment_processed","subscriber":"reserve-stock"},{"emits":["inventory.inventory_released"],"majors":[1],"on":"orders.order_cancelled","subscriber":"release-stock"}],"service":"inventory"}
    personal: {"fields":["customer_id"]}
