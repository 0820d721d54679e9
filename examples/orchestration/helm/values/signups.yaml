# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "signups"
image:
  repository: orchestration/signups
nats:
  existingSecret: signups-nats
database:
  existingSecret: signups-app
provisioning:
  service: "signups"
  consumer:
    ack_policy: "explicit"
    ack_wait: 30000000000
    deliver_policy: "all"
    description: "The subscribers of signups"
    durable_name: "signups"
    filter_subjects: ["evt.domains.domain_refused.v1.*","evt.domains.domain_registered.v1.*","evt.domains.domain_released.v1.*","evt.mailboxes.mailboxes_created.v1.*","evt.mailboxes.mailboxes_deleted.v1.*","evt.mailboxes.mailboxes_refused.v1.*","evt.signups.signup_received.v1.*","evt.sites.site_created.v1.*","evt.sites.site_refused.v1.*"]
    max_ack_pending: 1000
    max_deliver: -1
    max_waiting: 64
    metadata: {"mesh.order":"across_replicas"}
    name: "signups"
    num_replicas: 0
    replay_policy: "instant"
  contracts:
    catalogue: {"actions":[{"emits":["signups.signup_received"],"name":"receive-signup"}],"facts":[{"outcome":["entry"],"revision":1,"type":"signups.signup_received.v1"},{"outcome":["note"],"revision":1,"type":"signups.domain_requested.v1"},{"outcome":["note"],"revision":1,"type":"signups.mailboxes_requested.v1"},{"outcome":["note"],"revision":1,"type":"signups.site_requested.v1"},{"outcome":["end"],"revision":1,"type":"signups.signup_completed.v1"},{"outcome":["note"],"revision":1,"type":"signups.mailboxes_unneeded.v1"},{"outcome":["note"],"revision":1,"type":"signups.domain_unneeded.v1"},{"outcome":["end"],"revision":1,"type":"signups.signup_failed.v1"}],"needs":{"domains.domain_refused.v1":"needs/signups/domains.domain_refused.v1.schema.json","domains.domain_registered.v1":"needs/signups/domains.domain_registered.v1.schema.json","domains.domain_released.v1":"needs/signups/domains.domain_released.v1.schema.json","mailboxes.mailboxes_created.v1":"needs/signups/mailboxes.mailboxes_created.v1.schema.json","mailboxes.mailboxes_deleted.v1":"needs/signups/mailboxes.mailboxes_deleted.v1.schema.json","mailboxes.mailboxes_refused.v1":"needs/signups/mailboxes.mailboxes_refused.v1.schema.json","signups.signup_received.v1":"needs/signups/signups.signup_received.v1.schema.json","sites.site_created.v1":"needs/signups/sites.site_created.v1.schema.json","sites.site_refused.v1":"needs/signups/sites.site_refused.v1.schema.json"},"reactions":[{"emits":["signups.domain_requested"],"majors":[1],"on":"signups.signup_received","subscriber":"signup-on-signup-received"},{"emits":["signups.mailboxes_requested"],"majors":[1],"on":"domains.domain_registered","subscriber":"signup-on-domain-registered"},{"emits":["signups.site_requested"],"majors":[1],"on":"mailboxes.mailboxes_created","subscriber":"signup-on-mailboxes-created"},{"emits":["signups.signup_completed"],"majors":[1],"on":"sites.site_created","subscriber":"signup-on-site-created"},{"emits":["signups.mailboxes_unneeded"],"majors":[1],"on":"sites.site_refused","subscriber":"signup-on-site-refused"},{"emits":["signups.domain_unneeded"],"majors":[1],"on":"mailboxes.mailboxes_refused","subscriber":"signup-on-mailboxes-refused"},{"emits":["signups.domain_unneeded"],"majors":[1],"on":"mailboxes.mailboxes_deleted","subscriber":"signup-on-mailboxes-deleted"},{"emits":["signups.signup_failed"],"majors":[1],"on":"domains.domain_refused","subscriber":"signup-on-domain-refused"},{"emits":["signups.signup_failed"],"majors":[1],"on":"domains.domain_released","subscriber":"signup-on-domain-released"}],"service":"signups"}
    flows: [{"entry":"signups.signup_received","name":"signup","steps":[{"after":"signups.signup_received","expect":["signups.domain_requested"],"owner":"signups","within_seconds":30},{"after":"signups.domain_requested","expect":["domains.domain_registered","domains.domain_refused"],"owner":"domains","within_seconds":30},{"after":"domains.domain_registered","expect":["signups.mailboxes_requested"],"owner":"signups","within_seconds":30},{"after":"signups.mailboxes_requested","expect":["mailboxes.mailboxes_created","mailboxes.mailboxes_refused"],"owner":"mailboxes","within_seconds":30},{"after":"mailboxes.mailboxes_created","expect":["signups.site_requested"],"owner":"signups","within_seconds":30},{"after":"signups.site_requested","expect":["sites.site_created","sites.site_refused"],"owner":"sites","within_seconds":30},{"after":"sites.site_created","expect":["signups.signup_completed"],"owner":"signups","within_seconds":30},{"after":"sites.site_refused","expect":["signups.mailboxes_unneeded"],"owner":"signups","within_seconds":30},{"after":"signups.mailboxes_unneeded","expect":["mailboxes.mailboxes_deleted"],"owner":"mailboxes","within_seconds":30},{"after":"mailboxes.mailboxes_deleted","expect":["signups.domain_unneeded"],"owner":"signups","within_seconds":30},{"after":"mailboxes.mailboxes_refused","expect":["signups.domain_unneeded"],"owner":"signups","within_seconds":30},{"after":"signups.domain_unneeded","expect":["domains.domain_released"],"owner":"domains","within_seconds":30},{"after":"domains.domain_released","expect":["signups.signup_failed"],"owner":"signups","within_seconds":30},{"after":"domains.domain_refused","expect":["signups.signup_failed"],"owner":"signups","within_seconds":30}],"terminal":["signups.signup_completed","signups.signup_failed"]}]
