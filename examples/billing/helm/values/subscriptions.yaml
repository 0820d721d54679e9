# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "subscriptions"
image:
  repository: billing/subscriptions
nats:
  existingSecret: subscriptions-nats
database:
  existingSecret: subscriptions-app
provisioning:
  service: "subscriptions"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of subscriptions"
    durable_name: "subscriptions"
    filter_subjects: ["evt.charges.card_charged.v1.*","evt.charges.card_declined.v1.*","evt.charges.card_verified.v1.*","evt.charges.transfer_received.v1.*","evt.subscriptions.cancellation_requested.v1.*","evt.subscriptions.invoice_issued.v1.*","evt.subscriptions.invoice_written_off.v1.*","evt.subscriptions.renewal_due.v1.*","evt.subscriptions.subscription_activated.v1.*","evt.subscriptions.subscription_requested.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.key_order":"across_subscribers","mesh.order":"across_replicas"}
    name: "subscriptions"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["subscriptions.subscription_requested"],"name":"subscribe"},{"emits":["subscriptions.cancellation_requested"],"name":"cancel"},{"emits":["subscriptions.cancellation_requested"],"name":"operator-act"}],"facts":[{"outcome":["entry"],"revision":1,"type":"subscriptions.subscription_requested.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.cancellation_requested.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.subscription_activated.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.invoice_issued.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.renewal_due.v1"},{"outcome":["end"],"revision":1,"type":"subscriptions.subscription_ended.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.charge_requested.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.payment_overdue.v1"},{"outcome":["failure"],"revision":1,"type":"subscriptions.invoice_written_off.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.invoice_paid.v1"},{"outcome":["note"],"revision":1,"type":"subscriptions.refund_owed.v1"}],"needs":{"charges.card_charged.v1":"needs/subscriptions/charges.card_charged.v1.schema.json","charges.card_declined.v1":"needs/subscriptions/charges.card_declined.v1.schema.json","charges.card_verified.v1":"needs/subscriptions/charges.card_verified.v1.schema.json","charges.transfer_received.v1":"needs/subscriptions/charges.transfer_received.v1.schema.json","subscriptions.cancellation_requested.v1":"needs/subscriptions/subscriptions.cancellation_requested.v1.schema.json","subscriptions.invoice_issued.v1":"needs/subscriptions/subscriptions.invoice_issued.v1.schema.json","subscriptions.invoice_written_off.v1":"needs/subscriptions/subscriptions.invoice_written_off.v1.schema.json","subscriptions.renewal_due.v1":"needs/subscriptions/subscriptions.renewal_due.v1.schema.json","subscriptions.subscription_activated.v1":"needs/subscriptions/subscriptions.subscription_activated.v1.schema.json","subscriptions.subscription_requested.v1":"needs/subscriptions/subscriptions.subscription_requested.v1.schema.json"},"reactions":[{"emits":["subscriptions.subscription_activated"],"majors":[1],"on":"subscriptions.subscription_requested","subscriber":"subscription-on-subscription-requested"},{"emits":["subscriptions.subscription_activated"],"majors":[1],"on":"charges.card_verified","subscriber":"subscription-on-card-verified"},{"at_most_per_key":4294967295,"emits":["subscriptions.invoice_issued","subscriptions.renewal_due"],"majors":[1],"on":"subscriptions.subscription_activated","subscriber":"subscription-on-subscription-activated"},{"at_most_per_key":4294967295,"emits":["subscriptions.invoice_issued","subscriptions.renewal_due"],"majors":[1],"on":"subscriptions.renewal_due","subscriber":"subscription-on-renewal-due"},{"emits":["subscriptions.subscription_ended"],"majors":[1],"on":"subscriptions.cancellation_requested","subscriber":"subscription-on-cancellation-requested"},{"emits":["subscriptions.subscription_ended"],"majors":[1],"on":"subscriptions.invoice_written_off","subscriber":"subscription-on-invoice-written-off"},{"emits":["subscriptions.charge_requested"],"majors":[1],"on":"subscriptions.invoice_issued","subscriber":"invoice-on-invoice-issued"},{"at_most_per_key":4294967295,"emits":["subscriptions.payment_overdue","subscriptions.charge_requested","subscriptions.invoice_written_off"],"majors":[1],"on":"charges.card_declined","subscriber":"invoice-on-card-declined"},{"emits":["subscriptions.invoice_paid","subscriptions.refund_owed"],"majors":[1],"on":"charges.card_charged","subscriber":"invoice-on-card-charged"},{"emits":["subscriptions.invoice_paid","subscriptions.refund_owed"],"majors":[1],"on":"charges.transfer_received","subscriber":"invoice-on-transfer-received"}],"service":"subscriptions"}
    flows: [{"entry":"subscriptions.subscription_requested","name":"subscription","steps":[{"after":"subscriptions.subscription_requested","expect":["subscriptions.subscription_activated","subscriptions.subscription_ended"],"given":"charges.card_verified","owner":"subscriptions","within_seconds":30},{"after":"subscriptions.cancellation_requested","expect":["subscriptions.subscription_ended"],"owner":"subscriptions","within_seconds":30}],"terminal":["subscriptions.subscription_ended"]}]
    personal: {"fields":["email"]}
    roles: {"after_end":["subscriptions.refund_owed"],"offered":["subscriptions.cancellation_requested"],"rests":["subscriptions.subscription_requested"],"routes":{"subscriptions/cancel":"POST /subscriptions/{id}/cancel","subscriptions/subscribe":"POST /subscriptions"}}
