# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "bookings"
image:
  repository: rentals/bookings
nats:
  existingSecret: bookings-nats
database:
  existingSecret: bookings-app
provisioning:
  service: "bookings"
  consumer:
    ack_policy: "explicit"
    ack_wait: 10000000000
    deliver_policy: "all"
    description: "The subscribers of bookings"
    durable_name: "bookings"
    filter_subjects: ["evt.bookings.booking_expired.v1.*","evt.cards.card_charged.v1.*","evt.cards.card_declined.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "bookings"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["bookings.booking_requested","bookings.booking_expired","bookings.booking_cancelled"],"name":"api"}],"facts":[{"outcome":["entry"],"revision":1,"type":"bookings.booking_requested.v1"},{"outcome":["failure"],"revision":1,"type":"bookings.booking_expired.v1"},{"outcome":["end"],"revision":1,"type":"bookings.booking_cancelled.v1"},{"outcome":["note"],"revision":1,"type":"bookings.booking_confirmed.v1"}],"needs":{"bookings.booking_expired.v1":"needs/bookings/bookings.booking_expired.v1.schema.json","cards.card_charged.v1":"needs/bookings/cards.card_charged.v1.schema.json","cards.card_declined.v1":"needs/bookings/cards.card_declined.v1.schema.json"},"reactions":[{"emits":["bookings.booking_confirmed"],"majors":[1],"on":"cards.card_charged","subscriber":"confirm-charged"},{"emits":["bookings.booking_cancelled"],"majors":[1],"on":"cards.card_declined","subscriber":"cancel-declined"},{"emits":["bookings.booking_cancelled"],"majors":[1],"on":"bookings.booking_expired","subscriber":"cancel-expired"}],"service":"bookings"}
    flows: [{"entry":"bookings.booking_requested","name":"booking","steps":[{"after":"cards.card_charged","expect":["bookings.booking_confirmed","bookings.booking_cancelled"],"owner":"bookings","within_seconds":30},{"after":"bookings.booking_confirmed","expect":["receipts.receipt_issued"],"owner":"receipts","within_seconds":30},{"after":"bookings.booking_cancelled","expect":["cards.refund_requested"],"given":"cards.card_charged","owner":"cards","within_seconds":30},{"after":"cards.refund_requested","expect":["cards.card_refunded"],"owner":"cards","within_seconds":30}],"terminal":["receipts.receipt_issued","bookings.booking_cancelled"]}]
