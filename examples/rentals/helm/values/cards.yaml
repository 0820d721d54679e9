# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "cards"
image:
  repository: rentals/cards
nats:
  existingSecret: cards-nats
database:
  existingSecret: cards-app
provisioning:
  service: "cards"
  consumer:
    ack_policy: "explicit"
    ack_wait: 10000000000
    deliver_policy: "all"
    description: "The subscribers of cards"
    durable_name: "cards"
    filter_subjects: ["evt.bookings.booking_cancelled.v1.*","evt.bookings.booking_requested.v1.*","evt.cards.refund_requested.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "cards"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"cards.card_charged.v1","undone_by":"cards.card_refunded"},{"outcome":["failure"],"revision":1,"type":"cards.card_declined.v1"},{"outcome":["note"],"revision":1,"type":"cards.refund_requested.v1"},{"outcome":["undo"],"revision":1,"type":"cards.card_refunded.v1"}],"needs":{"bookings.booking_cancelled.v1":"needs/cards/bookings.booking_cancelled.v1.schema.json","bookings.booking_requested.v1":"needs/cards/bookings.booking_requested.v1.schema.json","cards.refund_requested.v1":"needs/cards/cards.refund_requested.v1.schema.json"},"reactions":[{"emits":["cards.card_charged","cards.card_declined","cards.refund_requested"],"majors":[1],"on":"bookings.booking_requested","subscriber":"charge-card"},{"emits":["cards.refund_requested"],"majors":[1],"on":"bookings.booking_cancelled","subscriber":"note-cancellation"},{"emits":["cards.card_refunded"],"majors":[1],"on":"cards.refund_requested","subscriber":"refund-card"}],"service":"cards"}
