# -- Values of a chart that this one is a part of: `imageRegistry`, `imagePullSecrets`, `nats.url`, `devStack.enabled`.
global: {}
# -- Name of the service in labels and object names. In a release of its own it is the release's name.
nameOverride: ""
# -- Full name of the objects, in place of one made of the release and the service.
fullnameOverride: ""

image:
  # -- Registry of the image. `global.imageRegistry` when it is empty.
  registry: ""
  # -- Name of the image, required. Its entry point is the program of the service.
  repository: ""
  # -- Tag of the image. The chart's `appVersion` when it is empty.
  tag: ""
  # -- Digest of the image, `sha256:` and 64 digits. It wins over the tag.
  digest: ""
  # -- When the image is pulled.
  pullPolicy: IfNotPresent
# -- Secrets for pulling the image, as `- name: NAME`.
imagePullSecrets: []

# -- Pods. Two when it is not set; not to be set together with autoscaling.
replicaCount: null

nats:
  # -- NATS servers, separated by commas, as nats://host:port. Required here or as `global.nats.url`.
  url: ""
  # -- Secret with the credentials of the service: a .creds file or a bare nkey seed. It is mounted as a file.
  existingSecret: ""
  # -- Key of that Secret.
  credsKey: nats.creds
  tls:
    # -- Secret with the certificate of the authority that signed the server's. Without it, those that the image brings are trusted.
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
  # -- Secret with the address of the database. That of CloudNativePG, `<cluster>-app`, fits as it is.
  existingSecret: ""
  # -- Key that holds postgres://user:password@host:port/name, user and password percent-encoded.
  urlKey: uri
  migration:
    # -- Secret with the address of the role that owns the tables, or of the server behind a pooler. For `migrate` alone.
    existingSecret: ""
    # -- Key of that Secret.
    urlKey: uri
    # -- Secret with the client certificate of that role, under the keys of `database.tls`. That of `database.tls.clientSecret` when it is
    # empty.
    clientSecret: ""
  relay:
    # -- Secret with the address of the server itself, when the other address is a pooler's. For the relay alone, which needs
    # settings of its sessions.
    existingSecret: ""
    # -- Key of that Secret.
    urlKey: uri
  tls:
    # -- How much of TLS is asked for where the address does not say: `disable`, `prefer`, `require`, `verify-ca` or `verify-full`.
    # With `caSecret`, `require` and no mode are `verify-ca`.
    mode: ""
    # -- Secret with the certificate of the authority that signed the server's. That of CloudNativePG is `<cluster>-ca`.
    caSecret: ""
    # -- Key of that Secret.
    caKey: ca.crt
    # -- Secret with a client certificate, for mutual TLS.
    clientSecret: ""
    # -- Key of the certificate.
    certKey: tls.crt
    # -- Key of the private key.
    keyKey: tls.key

migrations:
  # -- Who brings the tables up to date: `initContainer` of every pod, a `hook` before install and upgrade, or nobody (`disabled`).
  mode: initContainer
  # -- Seconds that the hook may take, a second attempt included. Helm waits for five minutes: the Job ends before, so that its log says
  # why. Who gives it longer gives Helm a longer `--timeout` too.
  hookDeadlineSeconds: 240
  # -- Annotations of the hook's Job, beside those of Helm.
  hookAnnotations: {}
  # -- Resources of the migration.
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
    limits:
      memory: 256Mi

relay:
  # -- Who publishes committed facts: every pod of the service (`inside`) or a Deployment of its own (`deployment`).
  mode: inside
  # -- Pods of that Deployment.
  replicaCount: 2
  # -- Resources of a pod of that Deployment.
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 256Mi

config:
  # -- IP address that the HTTP interface listens on; probes and requests have to find the pod there. `"::"` on a cluster that has IPv6
  # alone. -> MESH_LISTEN
  address: 0.0.0.0
  # -- Port of the HTTP interface. -> MESH_LISTEN
  port: 8080
  # -- Seconds that work in flight may take after SIGTERM. -> MESH_DRAIN_SECONDS
  drainSeconds: 20
  # -- Form of the log, `json` or `text`. -> MESH_LOG_FORMAT
  logFormat: json
  # -- What is logged, as level or target=level, separated by commas. -> MESH_LOG
  log: ""
  # -- Collector of traces over OTLP/HTTP, as http://host:4318. -> MESH_OTLP_ENDPOINT
  otlpEndpoint: ""
  # -- Most facts handled at once by a pod. -> MESH_CONCURRENCY
  concurrency: null
  # -- Most connections of a pod to the database; the relay has four more. -> MESH_DATABASE_CONNECTIONS_MAX
  databaseConnectionsMax: null
  # -- Seconds that a fact of a newer version is put off before it is parked. -> MESH_NEWER_VERSION_WAIT_SECONDS
  newerVersionWaitSeconds: null
  # -- Seconds between comparisons of the outbox with the stream. -> MESH_RECONCILE_SECONDS
  reconcileSeconds: null
  # -- Days that published facts are kept. -> MESH_OUTBOX_SENT_RETENTION_DAYS
  outboxSentRetentionDays: null
  # -- Days that settled deliveries are remembered. -> MESH_INBOX_RETENTION_DAYS
  inboxRetentionDays: null
  # -- Days after it has left the stream that a fact may be brought back by hand. -> MESH_REDRIVE_HORIZON_DAYS
  redriveHorizonDays: null
  # -- Days that the reply to a request with an Idempotency-Key is kept. -> MESH_IDEMPOTENCY_RETENTION_DAYS
  idempotencyRetentionDays: null
  # -- Days that discarded dead letters are kept. -> MESH_DISCARDED_RETENTION_DAYS
  discardedRetentionDays: null

# -- More variables of the service, as a list of Kubernetes' `EnvVar`. Those with the prefix MESH_ are set by `config`.
extraEnv: []
# -- ConfigMaps and Secrets whose keys become variables, as a list of `EnvFromSource`.
extraEnvFrom: []
# -- More volumes of the pods, those of migrations and of `helm test` included. A `hook` mounts them before anything
# of the release is there.
extraVolumes: []
# -- More mounts of the containers, `migrate` included.
extraVolumeMounts: []
# -- More objects of the release, as maps or as text that is rendered as a template.
extraObjects: []

service:
  # -- Type of the Service before the HTTP interface.
  type: ClusterIP
  # -- Port of the Service.
  port: 80
  # -- Annotations of the Service.
  annotations: {}

serviceAccount:
  # -- Whether the pods get an account of their own.
  create: true
  # -- Name of the account; that of an existing one when none is created.
  name: ""
  # -- Annotations of the account.
  annotations: {}
  # -- Whether pods get a token for the Kubernetes API. No program of the mesh uses one.
  automount: false

# -- Annotations of the pods.
podAnnotations: {}
# -- Labels of all pods, those of migrations and of `helm test` included.
podLabels: {}
# -- Security of the pods. Set a key to null to leave it out, `runAsUser` on OpenShift for instance.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
# -- Security of the containers.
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

# -- Labels of the nodes that pods may run on.
nodeSelector: {}
# -- Taints of nodes that pods put up with.
tolerations: []
# -- Affinity of the pods.
affinity: {}
# -- Spread of the pods, in place of the default: over nodes and zones where that is possible.
topologySpreadConstraints: []
# -- Priority class of the pods.
priorityClassName: ""

# -- Seconds from SIGTERM to SIGKILL. The drain, the pause before it and ten seconds when it is not set.
terminationGracePeriodSeconds: null
# -- Seconds before SIGTERM in which requests still arrive while the pod is taken out of the Service. Kubernetes 1.30 or newer.
preStopSleepSeconds: 5
# -- Seconds that a new pod must be ready before the rollout goes on.
minReadySeconds: 5
# -- Seconds after which a rollout without progress has failed.
progressDeadlineSeconds: 600
# -- Old ReplicaSets that are kept for a rollback.
revisionHistoryLimit: 5
# -- Seconds that a process may take to answer its first probe.
startupSeconds: 120

autoscaling:
  # -- Who decides on the number of pods: `none`, `hpa` or `keda`.
  mode: none
  # -- Fewest pods, at least 1: deadlines, kept retries and the outbox need one when no fact arrives.
  minReplicas: 2
  # -- Most pods.
  maxReplicas: 8
  # -- How fast pods come and go, as the `behavior` of a HorizontalPodAutoscaler.
  behavior:
    scaleDown:
      stabilizationWindowSeconds: 300
  hpa:
    # -- What the HorizontalPodAutoscaler looks at.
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
    # -- Whether that endpoint speaks TLS.
    useHttps: false
    # -- Account of NATS.
    account: $G
    # -- Durable consumer, as `nats/consumers/` declares it. The name of the service when it is empty.
    durable: ""
    # -- Facts that wait for each pod.
    lagThreshold: 100
    # -- Seconds between looks.
    pollingInterval: 15
    # -- Looks that may fail before `fallbackReplicas` are taken.
    fallbackAfter: 4
    # -- Pods while NATS does not tell.
    fallbackReplicas: 3

podDisruptionBudget:
  # -- Whether nodes are drained one pod at a time. Only rendered where there is more than one.
  enabled: true
  # -- Pods that may be away at once.
  maxUnavailable: 1

networkPolicy:
  # -- Whether traffic is limited to what the service needs.
  enabled: false
  # -- Who may read metrics, as a list of `NetworkPolicyPeer`. This opens the whole HTTP port to them, the
  # HTTP interface included.
  metricsFrom: []
  # -- Who may use the HTTP interface, and read metrics on the same port. Every pod of the namespace when it is empty. A separate relay
  # has no such interface and lets in `metricsFrom` alone.
  httpFrom: []
  dns:
    # -- Where names are resolved.
    to:
      - namespaceSelector:
          matchLabels:
            kubernetes.io/metadata.name: kube-system
    # -- Ports on which the pods there answer. Policies are applied behind the Service, whose own port does not count: OpenShift has 5353.
    ports: [53]
  nats:
    # -- Where NATS is. Anywhere when it is empty.
    to: []
    # -- Its port.
    port: 4222
  database:
    # -- Where the database is. Anywhere when it is empty.
    to: []
    # -- Its port.
    port: 5432
  directDatabase:
    # -- Where the server itself is, for `database.migration` and `database.relay`. Anywhere when it is empty.
    to: []
    # -- Its port.
    port: 5432
  otlp:
    # -- Where the collector of traces is. Anywhere when it is empty.
    to: []
    # -- Its port.
    port: 4318
  # -- More that pods may reach, as a list of `NetworkPolicyEgressRule`.
  extraEgress: []
  # -- More that may reach pods, as a list of `NetworkPolicyIngressRule`.
  extraIngress: []

metrics:
  serviceMonitor:
    # -- Whether the Prometheus operator is told to read the metrics.
    enabled: false
    # -- Namespace of the ServiceMonitor. That of the release when it is empty.
    namespace: ""
    # -- Labels by which Prometheus selects it.
    labels: {}
    # -- Annotations of it.
    annotations: {}
    # -- Time between reads.
    interval: 30s
    # -- Time for a read.
    scrapeTimeout: 10s
    # -- Whether labels of the metrics win over those of the target.
    honorLabels: false
    # -- Relabelings of the target.
    relabelings: []
    # -- Relabelings of the metrics.
    metricRelabelings: []
  prometheusRule:
    # -- Whether the Prometheus operator is given the alerts of the service.
    enabled: false
    # -- Namespace of the PrometheusRule. That of the release when it is empty.
    namespace: ""
    # -- Labels by which Prometheus selects it.
    labels: {}
    # -- Annotations of it.
    annotations: {}
    # -- Alerts that are left out, by name.
    excludeRules: []
    # -- Labels of every alert.
    additionalLabels: {}
    # -- Folder of the runbooks, as an address that whoever is woken can open.
    runbookUrl: docs/runbooks
    thresholds:
      # -- Age in seconds of a committed fact that is not published.
      outboxOldestSeconds: 60
      # -- Facts that are committed and not published.
      outboxPending: 10000
      # -- Facts that wait for the service.
      consumerPending: 5000
      # -- Attempts that are put off, as a share of all deliveries.
      retryRatio: 0.2
      # -- Seconds since the stream was last known to hold everything.
      verifiedAgeSeconds: 3600
      # -- Age in seconds of the oldest open transaction of the database.
      transactionOldestSeconds: 900

tests:
  # -- Whether `helm test` has a pod. It runs `check`: whether the service can reach the database and NATS as who it is there, and finds
  # its tables and its consumer as it needs them. Nothing is changed.
  enabled: true
