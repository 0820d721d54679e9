# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "sellers"
image:
  repository: marketplace/sellers
nats:
  existingSecret: sellers-nats
database:
  existingSecret: sellers-app
provisioning:
  service: "sellers"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of sellers"
    durable_name: "sellers"
    filter_subjects: ["evt.checkout.part_offered.v1.*","evt.checkout.part_withdrawn.v1.*","evt.payouts.payout_reversed.v1.*","evt.payouts.payout_sent.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "sellers"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"sellers.part_accepted.v1","undone_by":"sellers.part_released"},{"outcome":["failure"],"revision":1,"type":"sellers.part_refused.v1"},{"outcome":["undo"],"revision":1,"type":"sellers.part_released.v1"}],"needs":{"checkout.part_offered.v1":"needs/sellers/checkout.part_offered.v1.schema.json","checkout.part_withdrawn.v1":"needs/sellers/checkout.part_withdrawn.v1.schema.json","payouts.payout_reversed.v1":"needs/sellers/payouts.payout_reversed.v1.schema.json","payouts.payout_sent.v1":"needs/sellers/payouts.payout_sent.v1.schema.json"},"reactions":[{"emits":["sellers.part_accepted","sellers.part_refused"],"majors":[1],"on":"checkout.part_offered","subscriber":"answer-offer"},{"emits":["sellers.part_released"],"majors":[1],"on":"checkout.part_withdrawn","subscriber":"release-part"},{"emits":[],"majors":[1],"on":"payouts.payout_sent","subscriber":"credit-seller"},{"emits":[],"majors":[1],"on":"payouts.payout_reversed","subscriber":"debit-seller"}],"service":"sellers"}
