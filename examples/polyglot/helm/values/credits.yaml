# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "credits"
image:
  repository: polyglot/credits
nats:
  existingSecret: credits-nats
database:
  existingSecret: credits-app
sidecar:
  of: "credits"
  migrate: [".venv/bin/python","migrate.py"]
  subscribers: |
    [subscribers.grant-credit]
    event = "members.member_joined.v1"
    url = "/events/grant-credit"
    publishes = ["credits.credit_granted.v1"]

    [subscribers.issue-voucher]
    event = "members.member_activated.v1"
    url = "/events/issue-voucher"
    publishes = ["credits.voucher_issued.v1"]
    mode = "reply"

    [schemas]
    "credits.credit_granted.v1" = '{"properties":{"cents":{"maximum":100000,"minimum":1,"type":"integer"},"member_id":{"format":"uuid","type":"string"}},"required":["cents","member_id"],"type":"object"}'
    "credits.voucher_issued.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
provisioning:
  service: "credits"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of credits"
    durable_name: "credits"
    filter_subjects: ["evt.members.member_activated.v1.*","evt.members.member_joined.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "credits"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["note"],"revision":1,"type":"credits.credit_granted.v1"},{"outcome":["end"],"revision":1,"type":"credits.voucher_issued.v1"}],"needs":{"members.member_activated.v1":"needs/credits/members.member_activated.v1.schema.json","members.member_joined.v1":"needs/credits/members.member_joined.v1.schema.json"},"reactions":[{"emits":["credits.credit_granted"],"majors":[1],"on":"members.member_joined","subscriber":"grant-credit"},{"emits":["credits.voucher_issued"],"majors":[1],"on":"members.member_activated","subscriber":"issue-voucher"}],"service":"credits"}
