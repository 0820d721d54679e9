# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "mailboxes"
image:
  repository: orchestration/mailboxes
nats:
  existingSecret: mailboxes-nats
database:
  existingSecret: mailboxes-app
provisioning:
  service: "mailboxes"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of mailboxes"
    durable_name: "mailboxes"
    filter_subjects: ["evt.signups.mailboxes_requested.v1.*","evt.signups.mailboxes_unneeded.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.order":"across_replicas"}
    name: "mailboxes"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"mailboxes.mailboxes_created.v1","undone_by":"mailboxes.mailboxes_deleted"},{"outcome":["failure"],"revision":1,"type":"mailboxes.mailboxes_refused.v1"},{"outcome":["undo"],"revision":1,"type":"mailboxes.mailboxes_deleted.v1"}],"needs":{"signups.mailboxes_requested.v1":"needs/mailboxes/signups.mailboxes_requested.v1.schema.json","signups.mailboxes_unneeded.v1":"needs/mailboxes/signups.mailboxes_unneeded.v1.schema.json"},"reactions":[{"emits":["mailboxes.mailboxes_created","mailboxes.mailboxes_refused"],"majors":[1],"on":"signups.mailboxes_requested","subscriber":"create-mailboxes"},{"emits":["mailboxes.mailboxes_deleted"],"majors":[1],"on":"signups.mailboxes_unneeded","subscriber":"delete-mailboxes"}],"service":"mailboxes"}
