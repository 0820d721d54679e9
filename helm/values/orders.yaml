# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "orders"
image:
  repository: shop/orders
nats:
  existingSecret: orders-nats
database:
  existingSecret: orders-app
provisioning:
  service: "orders"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "What ends an order"
    durable_name: "orders"
    filter_subjects: ["evt.inventory.inventory_reserved.v1.*","evt.payments.payment_declined.v1.*","evt.payments.refund_issued.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "orders"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["orders.order_created"],"name":"place-order"},{"emits":["orders.order_cancelled"],"name":"cancel-order"},{"emits":["orders.order_cancelled"],"name":"order-deadline"}],"facts":[{"outcome":["entry","effect"],"revision":1,"type":"orders.order_created.v1","undone_by":"orders.order_cancelled"},{"outcome":["end"],"revision":1,"type":"orders.order_confirmed.v1"},{"outcome":["undo","end"],"revision":1,"type":"orders.order_cancelled.v1"}],"needs":{"inventory.inventory_reserved.v1":"needs/orders/inventory.inventory_reserved.v1.schema.json","payments.payment_declined.v1":"needs/orders/payments.payment_declined.v1.schema.json","payments.refund_issued.v1":"needs/orders/payments.refund_issued.v1.schema.json"},"reactions":[{"emits":["orders.order_confirmed"],"majors":[1],"on":"inventory.inventory_reserved","subscriber":"confirm-order"},{"emits":["orders.order_cancelled"],"majors":[1],"on":"payments.payment_declined","subscriber":"cancel-declined-order"},{"at_most_per_key":1,"emits":["orders.order_cancelled"],"majors":[1],"on":"payments.refund_issued","subscriber":"cancel-refunded-order"}],"service":"orders"}
    flows: [{"entry":"orders.order_created","name":"order","steps":[{"after":"orders.order_created","expect":["orders.order_confirmed","orders.order_cancelled"],"owner":"orders","within_seconds":120},{"after":"orders.order_created","expect":["payments.payment_processed","payments.payment_declined","orders.order_cancelled"],"owner":"payments","within_seconds":30},{"after":"payments.payment_processed","expect":["inventory.inventory_reserved","inventory.inventory_failed","orders.order_cancelled"],"owner":"inventory","within_seconds":30},{"after":"inventory.inventory_reserved","expect":["orders.order_confirmed","orders.order_cancelled"],"owner":"orders","within_seconds":30},{"after":"payments.payment_declined","expect":["orders.order_cancelled"],"owner":"orders","within_seconds":30},{"after":"payments.refund_issued","expect":["orders.order_cancelled"],"owner":"orders","within_seconds":30},{"after":"payments.payment_processed","expect":["payments.refund_issued"],"given":"inventory.inventory_failed","owner":"payments","within_seconds":30},{"after":"payments.payment_processed","expect":["payments.refund_issued"],"given":"orders.order_cancelled","owner":"payments","within_seconds":30},{"after":"inventory.inventory_reserved","expect":["inventory.inventory_released"],"given":"orders.order_cancelled","owner":"inventory","within_seconds":30}],"terminal":["orders.order_confirmed","orders.order_cancelled"]}]
    personal: {"fields":["customer_id"]}
    roles: {"routes":{"orders/cancel-order":"POST /orders/{order_id}/cancel","orders/place-order":"POST /orders"}}
