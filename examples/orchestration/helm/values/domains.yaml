# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "domains"
image:
  repository: orchestration/domains
nats:
  existingSecret: domains-nats
database:
  existingSecret: domains-app
provisioning:
  service: "domains"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of domains"
    durable_name: "domains"
    filter_subjects: ["evt.signups.domain_requested.v1.*","evt.signups.domain_unneeded.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.order":"across_replicas"}
    name: "domains"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["effect"],"revision":1,"type":"domains.domain_registered.v1","undone_by":"domains.domain_released"},{"outcome":["failure"],"revision":1,"type":"domains.domain_refused.v1"},{"outcome":["undo"],"revision":1,"type":"domains.domain_released.v1"}],"needs":{"signups.domain_requested.v1":"needs/domains/signups.domain_requested.v1.schema.json","signups.domain_unneeded.v1":"needs/domains/signups.domain_unneeded.v1.schema.json"},"reactions":[{"emits":["domains.domain_registered","domains.domain_refused"],"majors":[1],"on":"signups.domain_requested","subscriber":"register-domain"},{"emits":["domains.domain_released"],"majors":[1],"on":"signups.domain_unneeded","subscriber":"release-domain"}],"service":"domains"}
