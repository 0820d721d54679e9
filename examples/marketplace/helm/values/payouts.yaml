# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "payouts"
image:
  repository: marketplace/payouts
nats:
  existingSecret: payouts-nats
database:
  existingSecret: payouts-app
provisioning:
  service: "payouts"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of payouts"
    durable_name: "payouts"
    filter_subjects: ["evt.checkout.payout_requested.v1.*","evt.checkout.reversal_requested.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "payouts"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"payouts.payout_sent.v1","undone_by":"payouts.payout_reversed"},{"outcome":["failure"],"revision":1,"type":"payouts.payout_declined.v1"},{"outcome":["undo"],"revision":1,"type":"payouts.payout_reversed.v1"}],"needs":{"checkout.payout_requested.v1":"needs/payouts/checkout.payout_requested.v1.schema.json","checkout.reversal_requested.v1":"needs/payouts/checkout.reversal_requested.v1.schema.json"},"reactions":[{"emits":["payouts.payout_sent","payouts.payout_declined"],"majors":[1],"on":"checkout.payout_requested","subscriber":"pay-seller"},{"emits":["payouts.payout_reversed"],"majors":[1],"on":"checkout.reversal_requested","subscriber":"reverse-payout"}],"service":"payouts"}
