# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "charges"
image:
  repository: billing/charges
nats:
  existingSecret: charges-nats
database:
  existingSecret: charges-app
provisioning:
  service: "charges"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of charges"
    durable_name: "charges"
    filter_subjects: ["evt.subscriptions.charge_requested.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "charges"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["charges.card_verified"],"name":"note-card"},{"emits":["charges.transfer_received"],"name":"note-transfer"}],"facts":[{"outcome":["note"],"revision":1,"type":"charges.card_verified.v1"},{"outcome":["entry"],"revision":1,"type":"charges.transfer_received.v1"},{"outcome":["note"],"revision":1,"type":"charges.card_charged.v1"},{"outcome":["note"],"revision":1,"type":"charges.card_declined.v1"}],"needs":{"subscriptions.charge_requested.v1":"needs/charges/subscriptions.charge_requested.v1.schema.json"},"reactions":[{"emits":["charges.card_charged","charges.card_declined"],"majors":[1],"on":"subscriptions.charge_requested","subscriber":"charge-card"}],"service":"charges"}
    flows: [{"entry":"charges.transfer_received","name":"transfer","steps":[{"after":"charges.transfer_received","expect":["subscriptions.invoice_paid","subscriptions.refund_owed"],"owner":"subscriptions","within_seconds":30}],"terminal":["subscriptions.invoice_paid","subscriptions.refund_owed"]}]
    personal: {"fields":["email"]}
    roles: {"routes":{"charges/note-card":"POST /subscriptions/{id}/card","charges/note-transfer":"POST /invoices/{id}/transfer"}}
