# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "sites"
image:
  repository: orchestration/sites
nats:
  existingSecret: sites-nats
database:
  existingSecret: sites-app
provisioning:
  service: "sites"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of sites"
    durable_name: "sites"
    filter_subjects: ["evt.signups.site_requested.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.order":"across_replicas"}
    name: "sites"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"facts":[{"outcome":["note"],"revision":1,"type":"sites.site_created.v1"},{"outcome":["failure"],"revision":1,"type":"sites.site_refused.v1"}],"needs":{"signups.site_requested.v1":"needs/sites/signups.site_requested.v1.schema.json"},"reactions":[{"emits":["sites.site_created","sites.site_refused"],"majors":[1],"on":"signups.site_requested","subscriber":"create-site"}],"service":"sites"}
