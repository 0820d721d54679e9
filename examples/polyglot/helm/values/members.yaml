# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "members"
image:
  repository: polyglot/members
nats:
  existingSecret: members-nats
database:
  existingSecret: members-app
sidecar:
  of: "members"
  migrate: ["node","--import","tsx","migrate.ts"]
  subscribers: |
    [subscribers.activate-member]
    event = "credits.credit_granted.v1"
    url = "/events/activate-member"
    publishes = ["members.member_activated.v1"]

    [publishers]
    join = ["members.member_joined.v1", "members.activation_overdue.v1"]

    [[flows]]
    name = "joining"
    entry = "members.member_joined"
    terminal = ["credits.voucher_issued"]
    steps = [
        { after = "members.member_joined", expect = ["credits.credit_granted"], within_seconds = 30, owner = "credits" },
        { after = "credits.credit_granted", expect = ["members.member_activated"], within_seconds = 30, owner = "members" },
        { after = "members.member_activated", expect = ["credits.voucher_issued"], within_seconds = 30, owner = "credits" },
    ]

    [schemas]
    "members.activation_overdue.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
    "members.member_activated.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
    "members.member_joined.v1" = '{"properties":{"member_id":{"format":"uuid","type":"string"}},"required":["member_id"],"type":"object"}'
provisioning:
  service: "members"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of members"
    durable_name: "members"
    filter_subjects: ["evt.credits.credit_granted.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "members"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["members.activation_overdue","members.member_joined"],"name":"join"}],"facts":[{"outcome":["note"],"revision":1,"type":"members.activation_overdue.v1"},{"outcome":["note"],"revision":1,"type":"members.member_activated.v1"},{"outcome":["entry"],"revision":1,"type":"members.member_joined.v1"}],"needs":{"credits.credit_granted.v1":"needs/members/credits.credit_granted.v1.schema.json"},"reactions":[{"emits":["members.member_activated"],"majors":[1],"on":"credits.credit_granted","subscriber":"activate-member"}],"service":"members"}
    flows: [{"entry":"members.member_joined","name":"joining","steps":[{"after":"members.member_joined","expect":["credits.credit_granted"],"owner":"credits","within_seconds":30},{"after":"credits.credit_granted","expect":["members.member_activated"],"owner":"members","within_seconds":30},{"after":"members.member_activated","expect":["credits.voucher_issued"],"owner":"credits","within_seconds":30}],"terminal":["credits.voucher_issued"]}]
