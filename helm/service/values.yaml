# -- Values shared with a parent chart: `imageRegistry`, `imagePullSecrets`, `nats.url`, `devStack.enabled`, and `defaultSecrets`, with
# which the Secrets default to `<name>-nats` and `<name>-app`.
global: {}
# -- Name of the service in labels and object names. Defaults to the release's name when the chart is installed alone.
nameOverride: ""
# -- Full name of the objects. Defaults to one built from the release and the service.
# Both names and the release's name are in selectors. To change one, install under the new name, and then uninstall the old
# release.
fullnameOverride: ""

image:
  # -- Image registry. Defaults to `global.imageRegistry`.
  registry: ""
  # -- Image name, required. Its entry point must be the service's program, unless you set `command`.
  repository: ""
  # -- Image tag. It or `digest` is required, except for an image below `sagamesh/`, which defaults to the chart's `appVersion`. In a
  # file, quote it: YAML reads 1.0 as 1.
  tag: ""
  # -- Image digest, `sha256:` and 64 hex digits. Overrides the tag.
  digest: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent
# -- Secrets for pulling the image, as `- name: NAME`.
imagePullSecrets: []

# -- The program's command, in place of its image's. Kubernetes expands `$(MESH_LISTEN)` in it. For a service in Rust, the chart appends
# a subcommand, such as `serve` or `migrate`.
command: []
# Probes of the program's container. Each replaces the chart's own of that kind. Beside a sidecar, a probe of the program's port needs
# `sidecar.expose`, and the sidecar keeps its probes.
probes:
  # -- Its `startupProbe`.
  startup: {}
  # -- Its `livenessProbe`. Beside a sidecar, the default restarts a program that hangs.
  liveness: {}
  # -- Its `readinessProbe`.
  readiness: {}

# -- Number of pods, two by default. Do not set it together with autoscaling.
replicaCount: null

nats:
  # -- NATS servers, separated by commas, as nats://host:port. Defaults to `global.nats.url`, else to the keys `url` and `ca.crt` of
  # the Secret with the credentials.
  url: ""
  # -- Secret with the credentials of the service: a .creds file or a bare nkey seed. It is mounted as a file.
  existingSecret: ""
  # -- Key of that Secret.
  credsKey: nats.creds
  tls:
    # -- Secret with the CA certificate of the servers. Defaults to the image's public CAs.
    caSecret: ""
    # -- Key of that Secret.
    caKey: ca.crt
    # -- Secret with a client certificate, for mutual TLS.
    clientSecret: ""
    # -- Key of the certificate.
    certKey: tls.crt
    # -- Key of the private key.
    keyKey: tls.key

database:
  # -- Whether the service has a database. `notifications` has none.
  enabled: true
  # -- Secret with the database URL. CloudNativePG's `<cluster>-app` works unchanged.
  existingSecret: ""
  # -- Key that holds postgres://user:password@host:port/name, user and password percent-encoded.
  urlKey: uri
  migration:
    # -- Secret with the URL that only `migrate` uses: that of the tables' owner, or one that bypasses a pooler.
    existingSecret: ""
    # -- Key of that Secret.
    urlKey: uri
    # -- Secret with that role's client certificate, under the keys of `database.tls`. Defaults to `database.tls.clientSecret`.
    clientSecret: ""
  relay:
    # -- Secret with a URL that bypasses the pooler, for the relay, which needs session settings.
    existingSecret: ""
    # -- Key of that Secret.
    urlKey: uri
  tls:
    # -- `sslmode`, unless the URL sets it: `disable`, `prefer`, `require`, `verify-ca` or `verify-full`. With `caSecret`, `require` and an
    # empty mode mean `verify-ca`.
    mode: ""
    # -- Secret with the CA certificate of the server. CloudNativePG's is `<cluster>-ca`.
    caSecret: ""
    # -- Key of that Secret.
    caKey: ca.crt
    # -- Secret with a client certificate, for mutual TLS.
    clientSecret: ""
    # -- Key of the certificate.
    certKey: tls.crt
    # -- Key of the private key.
    keyKey: tls.key

# What the release declares in NATS. `meshctl sync` writes the first five values.
provisioning:
  # -- The service's name in the mesh. If empty, nothing is declared.
  service: ""
  # -- Its durable consumer, as in `nats/consumers/`.
  consumer: {}
  # -- Its buckets by name, as in `nats/buckets/`.
  buckets: {}
  # -- Its `catalogue` entry, `flows`, `roles` and `personal` fields, for the observer and `meshctl`.
  contracts: {}
  # -- Its schemas, samples, needs and waivers, as one text, so that Helm neither merges them nor rounds their numbers. Without it, the
  # service installs and is listed as unchecked. It travels in a ConfigMap, so `meshctl sync` refuses contracts above 900 kB.
  bundle: ""
  # -- The hash that a refusal has printed, to deploy that one declaration anyway. The mesh records it. It covers no later change.
  override: ""
  # -- Whether Jobs check and apply the declarations on every install, upgrade and rollback. Set it to false if somebody else does.
  # An upgrade also starts the new build once before it declares anything: docs/install/maintain.md has the steps.
  # Below a parent chart, the first install applies them while the pods start, and an init container keeps a refused build from serving.
  # Argo CD runs the hooks on a first sync too, so create the Secrets first.
  # If the parent includes the chart `mesh`, upgrades pass while NATS is down. Uninstalling leaves everything in NATS: see `meshctl retire`.
  enabled: true
  # -- Secret with the credentials for those Jobs, under `nats.credsKey`. Defaults to `<service>-deploy-nats`, which `meshctl secrets` makes.
  existingSecret: ""
  # -- Deadline of each hook in seconds. It is below Helm's five minutes, so that the Job fails first and its log says why.
  deadlineSeconds: 240
  image:
    # -- Registry of `meshctl`. Defaults to `global.imageRegistry`, else to `image.registry`.
    registry: ""
    # -- Its image name.
    repository: sagamesh/meshctl
    # -- Its tag. Defaults to the chart's `appVersion`, or to `image.tag` for an image below `sagamesh/`.
    tag: ""
    # -- Its digest. Overrides the tag.
    digest: ""

migrations:
  # -- How migrations run: in an `initContainer` of every pod, in a `hook` before install and upgrade, or not at all (`disabled`). The hook
  # can use only Secrets and a ServiceAccount that already exist. It runs after the declarations are checked, and before they are applied.
  # Init containers migrate one pod at a time, and on an upgrade first in the Job that starts the new build. A failed migration leaves
  # the old pods serving.
  mode: initContainer
  # -- Deadline of the hook in seconds, one retry included. It is below Helm's five minutes, so that the Job fails first and its log says
  # why. Raise Helm's `--timeout` with it.
  hookDeadlineSeconds: 240
  # -- Extra annotations of the hook's Job.
  hookAnnotations: {}
  # -- Resources of the migration, and of the other containers that run once.
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi

relay:
  # -- Where the relay runs: in every pod of the service (`inside`) or in its own Deployment (`deployment`).
  mode: inside
  # -- The name of a service in another language. With `sagamesh/sidecar` as its `image`, this release migrates and relays its outbox.
  of: ""
  # -- Pods of that Deployment.
  replicaCount: 2
  # -- Resources of a pod of that Deployment, and of a sidecar.
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 256Mi

# For a program in another language, which `image` then names. The sidecar runs in its pod, and posts events to it.
# `meshctl sync` writes the first four values. Only the sidecar gets the NATS credentials. A rollout stops at the first
# unhealthy pod. Kubernetes restarts the program if it hangs, or if its sidecar is down, for about a minute.
sidecar:
  # -- The service's name in the mesh. If empty, there is no sidecar.
  of: ""
  # -- The text of its `subscribers.toml`. Above 100 kB, each version gets a ConfigMap, which Helm never deletes, because old pods need it.
  # They have the label `app.kubernetes.io/component=subscribers`.
  subscribers: ""
  # -- The command, in the program's image, that migrates its own tables. It has to succeed on a database that a later build has
  # migrated. Alembic does not, so the chart runs it through `sagamesh.alembic`, unless a shell or a script of yours starts it.
  migrate: []
  # -- The program's variables, by name. They override `extraEnvFrom`; `extraEnv` overrides them, and null removes one.
  # `meshctl sync` sets only the size of the library's pool here, and nothing from `env` in mesh.toml.
  env: {}
  # -- The port on which the program listens.
  port: 3000
  # -- The path below which the program serves, such as `/shop`.
  path: ""
  # -- Whether the Service offers that port too, for the program's own API. Otherwise it listens on loopback.
  expose: false
  # -- Secret with the Standard Webhooks secret, with which the sidecar signs requests and the program verifies them. With
  # `expose`, it defaults to `<service>-signing`, which `meshctl secrets` makes.
  existingSecret: ""
  # -- Key of that Secret.
  secretKey: secret
  # If you mirror or pin `provisioning.image`, do the same here.
  image:
    # -- Registry of the sidecar. Defaults to `global.imageRegistry`, else to `image.registry`.
    registry: ""
    # -- Its image name. Defaults to `sagamesh/sidecar`.
    repository: ""
    # -- Its tag. Defaults to the chart's `appVersion`.
    tag: ""
    # -- Its digest. Overrides the tag.
    digest: ""

config:
  # -- IP address to listen on, which probes and requests must reach. Use `"::"` on an IPv6-only cluster. -> MESH_LISTEN
  address: 0.0.0.0
  # -- Port of the HTTP interface. -> MESH_LISTEN
  port: 8080
  # -- Seconds that work in flight may take after SIGTERM. -> MESH_DRAIN_SECONDS
  drainSeconds: 20
  # -- Log format, `json` or `text`. -> MESH_LOG_FORMAT
  logFormat: json
  # -- Log filter, as level or target=level, separated by commas. -> MESH_LOG
  log: ""
  # -- OTLP/HTTP trace collector, as http://host:4318. -> MESH_OTLP_ENDPOINT
  otlpEndpoint: ""
  # -- Maximum events that a pod handles concurrently. -> MESH_CONCURRENCY
  concurrency: null
  # -- Maximum database connections per pod; the runtime opens up to five more. -> MESH_DATABASE_CONNECTIONS_MAX
  databaseConnectionsMax: null
  # -- Seconds that an event of an unknown newer version is deferred before it is parked. -> MESH_NEWER_VERSION_WAIT_SECONDS
  newerVersionWaitSeconds: null
  # -- Seconds between comparisons of the outbox with the stream. -> MESH_RECONCILE_SECONDS
  reconcileSeconds: null
  # -- Days that published events are kept for republishing. -> MESH_OUTBOX_SENT_RETENTION_DAYS
  outboxSentRetentionDays: null
  # -- Days that the inbox remembers handled events. -> MESH_INBOX_RETENTION_DAYS
  inboxRetentionDays: null
  # -- Days that the inbox recognises a duplicate of an event that has left the stream. -> MESH_REDRIVE_HORIZON_DAYS
  redriveHorizonDays: null
  # -- Days that the reply to a request with an Idempotency-Key is kept. -> MESH_IDEMPOTENCY_RETENTION_DAYS
  idempotencyRetentionDays: null
  # -- Days that discarded dead letters are kept. -> MESH_DISCARDED_RETENTION_DAYS
  discardedRetentionDays: null

# -- Extra environment variables, as a list of `EnvVar`. Set those with the prefix MESH_ through `config`.
extraEnv: []
# -- ConfigMaps and Secrets whose keys become variables, as a list of `EnvFromSource`.
extraEnvFrom: []
# -- Extra volumes of all pods, including migrations and `helm test`. A `hook` mounts them before the release's objects exist.
extraVolumes: []
# -- Extra mounts of all containers, including `migrate`.
extraVolumeMounts: []
# -- Extra containers beside the service, as a list of `Container`. No Job has them.
extraContainers: []
# -- Extra init containers, which come first in every pod that uses the database, those of Jobs included. Give a proxy
# `restartPolicy: Always`, so that it keeps running and lets a Job end.
extraInitContainers: []
# -- Extra objects of the release, as maps or as template text.
extraObjects: []

service:
  # -- Type of the HTTP Service.
  type: ClusterIP
  # -- Port of the Service.
  port: 80
  # -- Annotations of the Service.
  annotations: {}

serviceAccount:
  # -- Whether to create a ServiceAccount.
  create: true
  # -- Name of the ServiceAccount, or of an existing one if none is created.
  name: ""
  # -- Annotations of the account.
  annotations: {}
  # -- Whether pods get a token for the Kubernetes API. No program of the mesh uses one.
  automount: false

# -- Annotations of all pods, those of Jobs and of `helm test` included.
podAnnotations: {}
# -- Annotations that override those for the pods of Jobs and of `helm test`. An injected agent keeps such a pod from ending, so for Vault
# set `vault.hashicorp.com/agent-pre-populate-only: "true"` here.
jobPodAnnotations: {}
# -- Labels of all pods, those of migrations and of `helm test` included.
podLabels: {}
# -- Pod security context. Set a key to `""` to omit it, such as `runAsUser` on OpenShift. Null works too, except in a parent
# chart's values.yaml under Helm 4.2.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Container security context.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop:
      - ALL

# -- Resources of a pod of the service.
resources:
  requests:
    cpu: 100m
    memory: 96Mi
  limits:
    memory: 512Mi

# -- Node selector of the pods.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Affinity of the pods. Replicas prefer different nodes, unless you set `podAntiAffinity` or `topologySpreadConstraints`.
affinity: {}
# -- Topology spread constraints. The default spreads pods over nodes and zones where possible.
topologySpreadConstraints: []
# -- Priority class of the pods.
priorityClassName: ""

# -- Seconds from SIGTERM to SIGKILL. Defaults to the drain, the delay before it, and ten seconds.
terminationGracePeriodSeconds: null
# -- Seconds to keep serving before SIGTERM, while the pod is removed from the Service. Needs Kubernetes 1.30 or newer.
preStopSleepSeconds: 5
# -- Seconds that a new pod must be ready before the rollout goes on.
minReadySeconds: 5
# -- Seconds after which a rollout without progress has failed, and so has the Job that starts a new build.
progressDeadlineSeconds: 600
# -- Old ReplicaSets that are kept for a rollback.
revisionHistoryLimit: 5
# -- Seconds that a process may take to answer its first probe, and a program to answer its sidecar.
startupSeconds: 120

autoscaling:
  # -- Autoscaler: `none`, `hpa` or `keda`. When you enable one in a running release, the pods can drop to 1 until it raises them, so
  # choose a quiet time. With Helm 3, or a release that Helm 3 installed, they always drop. With Helm 4, first run `kubectl scale`
  # with a different count, which takes over the field.
  mode: none
  # -- Minimum pods, at least 1: timers, parked retries and the outbox need a pod even when no event arrives.
  minReplicas: 2
  # -- Maximum pods. With order across replicas, at most 64 handle events.
  maxReplicas: 8
  # -- `behavior` of the HorizontalPodAutoscaler.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 300
  hpa:
    # -- Metrics of the HorizontalPodAutoscaler.
    metrics:
      - type: Resource
        resource:
          name: cpu
          target:
            type: Utilization
            averageUtilization: 75
  keda:
    # -- Monitoring endpoint of NATS as host:port: the headless Service of a cluster, port 8222.
    monitoringEndpoint: ""
    # -- Whether that endpoint uses TLS.
    useHttps: false
    # -- NATS account of the stream. Defaults to the key `account` of the service's NATS Secret, which `meshctl secrets` writes, else to
    # `$G`. With the mesh's `authorization.accounts=separate`, it is `MESH`.
    account: ""
    # -- Durable consumer, as declared in `nats/consumers/`. Defaults to the service's name.
    durable: ""
    # -- Target number of pending events per pod.
    lagThreshold: 100
    # -- Polling interval in seconds.
    pollingInterval: 15
    # -- Failed polls before `fallbackReplicas` applies.
    fallbackAfter: 4
    # -- Number of pods while polling fails.
    fallbackReplicas: 3

podDisruptionBudget:
  # -- Whether to create a PodDisruptionBudget. It is rendered only with more than one pod.
  enabled: true
  # -- Pods that may be unavailable at once.
  maxUnavailable: 1

networkPolicy:
  # -- Whether traffic is limited to what the service needs.
  enabled: false
  # -- Peers that may scrape metrics, as a list of `NetworkPolicyPeer`. This opens the whole HTTP port to them, the API included.
  metricsFrom: []
  # -- Peers that may use the HTTP port, metrics included. If empty, every pod of the namespace may. A separate relay admits only
  # `metricsFrom`.
  httpFrom: []
  dns:
    # -- DNS peers.
    to:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: kube-system
    # -- Ports of the DNS pods, not of their Service: OpenShift uses 5353.
    ports: [53]
  nats:
    # -- NATS peers. If empty, any.
    to: []
    # -- Its port.
    port: 4222
  database:
    # -- Database peers. If empty, any.
    to: []
    # -- Its port.
    port: 5432
  directDatabase:
    # -- Peers for `database.migration` and `database.relay`, which bypass a pooler. If empty, any.
    to: []
    # -- Its port.
    port: 5432
  otlp:
    # -- Trace collector peers. If empty, any.
    to: []
    # -- Its port.
    port: 4318
  # -- Extra egress rules, as a list of `NetworkPolicyEgressRule`.
  extraEgress: []
  # -- Extra ingress rules, as a list of `NetworkPolicyIngressRule`.
  extraIngress: []

metrics:
  serviceMonitor:
    # -- Whether to create a ServiceMonitor.
    enabled: false
    # -- Its namespace. Defaults to the release's.
    namespace: ""
    # -- Labels by which Prometheus selects it.
    labels: {}
    # -- Its annotations.
    annotations: {}
    # -- Scrape interval.
    interval: 30s
    # -- Scrape timeout.
    scrapeTimeout: 10s
    # -- Whether the metrics' labels override the target's.
    honorLabels: false
    # -- Relabelings of the target.
    relabelings: []
    # -- Relabelings of the metrics.
    metricRelabelings: []
  prometheusRule:
    # -- Whether to create a PrometheusRule with the service's alerts.
    enabled: false
    # -- Its namespace. Defaults to the release's.
    namespace: ""
    # -- Labels by which Prometheus selects it.
    labels: {}
    # -- Its annotations.
    annotations: {}
    # -- Names of alerts to omit.
    excludeRules: []
    # -- Labels of every alert.
    additionalLabels: {}
    # -- Base URL of the runbooks, which the person on call can open.
    runbookUrl: docs/runbooks
    thresholds:
      # -- Age in seconds of the oldest unpublished event.
      outboxOldestSeconds: 60
      # -- Number of unpublished events.
      outboxPending: 10000
      # -- Number of events pending for the service.
      consumerPending: 5000
      # -- Retries as a share of all deliveries.
      retryRatio: 0.2
      # -- Seconds since the stream was last verified.
      verifiedAgeSeconds: 3600
      # -- Age in seconds of the oldest open transaction of the database.
      transactionOldestSeconds: 900

tests:
  # -- Whether `helm test` runs `check`, which verifies the service's credentials, tables and consumer, and changes nothing.
  # A failed test removes its pod, and Helm 3.17 does not print the log: run `kubectl exec deployment/NAME -- /app check`.
  enabled: true
