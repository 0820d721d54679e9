# -- Values shared with a parent chart: `imageRegistry`, `imagePullSecrets`, `nats.url`, `defaultSecrets`, `devStack.enabled`.
# `defaultSecrets` takes the Secrets that `meshctl secrets` names. `devStack` adds one NATS and one PostgreSQL server for a trial, without
# authentication or backups. `allowNatsRemoval` lets an upgrade remove NATS servers that this release has installed, or turn a single
# server into a cluster. Set it for that upgrade only: the volumes stay, but nothing moves their data. The check that it overrides does
# not protect `helm rollback`, or tools that apply the output of `helm template`, such as Argo CD.
global: {}
# -- Name of the chart in labels and object names.
nameOverride: ""
# -- Full name of the objects. Defaults to one built from the release and the chart.
# Both names and the release's name are in selectors. To change one, install under the new name, and then uninstall the old
# release.
fullnameOverride: ""

image:
  # -- Image registry. Defaults to `global.imageRegistry`.
  registry: ""
  # -- Image name of `meshctl`.
  repository: sagamesh/meshctl
  # -- Image tag. Defaults to the chart's `appVersion`.
  tag: ""
  # -- Image digest, `sha256:` and 64 hex digits. Overrides the tag.
  digest: ""
  # -- Image pull policy.
  pullPolicy: IfNotPresent
# -- Secrets for pulling the image, as `- name: NAME`.
imagePullSecrets: []

nats:
  # -- NATS servers, separated by commas, as nats://host:port. Defaults to `global.nats.url`, else to the keys `url` and `ca.crt` of
  # the Secret with the credentials.
  url: ""
  # -- Secret with the credentials of the operator: a .creds file or a bare nkey seed. It is mounted as a file.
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

# A NATS for production, named `nats`, with TLS and the users of `meshctl secrets`. Leave it off to use your own.
server:
  # -- Whether to install it. It needs `global.defaultSecrets`.
  enabled: false
  # -- Its image, 2.14.6 or newer, with `nats-server` on its PATH. A name without a registry gets `global.imageRegistry`, here and in
  # `devStack`, unless the installed server already pulls from Docker Hub.
  image: nats:2.15.1
  # -- Servers: 1, 3 or 5. They spread over nodes. The stream and buckets default to as many replicas.
  replicas: 3
  # -- Nodes that the servers need. While fewer are available, as during a drain, a server waits and does not share a node, whose loss
  # would take the majority. Set it to `replicas` if the cluster has that many nodes.
  minNodes: 1
  # -- Size of each server's volume, 1Gi or more. `provisioning.maxBytes` defaults to four fifths of it. To enlarge it later, follow
  # docs/runbooks/README.md#meshstreamfilling.
  storage: 20Gi
  # -- Storage class of the volumes. Defaults to the cluster's.
  storageClass: ""
  # -- Resources of a server. GOMEMLIMIT is nine tenths of the memory limit.
  resources:
    requests:
      cpu: 200m
      memory: 512Mi
    limits:
      memory: 2Gi
  # -- With `networkPolicy.enabled`, who may read the monitoring port beside the toolbox, such as KEDA, as a list of `NetworkPolicyPeer`.
  monitorFrom: []
  # -- Text to append to the servers' configuration.
  extraConfig: ""

# A pod for `kubectl exec … -- /app doctor`. Whoever may execute in it acts as the operator.
toolbox:
  # -- Whether to install it.
  enabled: false
  # -- Its resources.
  resources:
    requests:
      cpu: 10m
      memory: 32Mi
    limits:
      memory: 512Mi

authorization:
  # -- Public nkeys by user, such as `orders: [U..]`, as `meshctl nats keys` prints them. If set, a ConfigMap named `…-users` holds
  # `users.conf`, the NATS server's users with the permissions of `nats/users.json`. A user has two keys during a rotation.
  publicKeys: {}
  # -- Teams' users, as `meshctl nats permissions --catalogue` prints them. Each needs a key.
  users: []
  # -- `separate` gives each of these services its own NATS account; choose it for a new mesh. With `shared`, a compromised service can
  # delete the streams. They do not move when this changes: see docs/security.md. `publicKeys` requires this value, unless Helm can read it
  # from the installed release.
  accounts: ""
  # -- Namespace of that ConfigMap, which must be the NATS server's. Defaults to the release's.
  namespace: ""

provisioning:
  # -- How the declarations are applied: by a `job` on every install and upgrade, by NACK's custom resources (`nack`), or not at all
  # (`none`).
  # The Job also runs on a rollback, and on every sync of Argo CD. The release owns what it applies.
  # Uninstalling leaves all of that in NATS.
  # Before an upgrade, a hook runs `meshctl streams plan`, and fails the upgrade if a change would be refused. Helm 4 prints the
  # reason; with Helm 3.17, read the log of the Job `…-plan` within the hour.
  # NACK needs `jetstream.controlLoop: true`, and its definitions of May 2026. It does not check whether a change loses events, so
  # run `meshctl streams plan` first. It does not keep a subscriber that a rollback removes.
  mode: job
  # -- For `nack`: the `Account` resource to connect with. Defaults to the controller's own connection.
  nackAccount: ""
  # -- Replicas of the stream and buckets: 1, 3 or 5. A first install on your own NATS requires it. A stream that has more keeps them.
  streamReplicas: null
  # -- Days that the stream keeps events; 0 is without a limit. Defaults to `nats/`. The inboxes in `nats/buckets/` then keep entries at
  # least twice as long; one in `buckets` must set its own `max_age`.
  maxAgeDays: null
  # -- Size limit of the stream in bytes, beyond which it refuses events; -1 is without a limit. A first install on your own NATS requires
  # it. The Job refuses to remove a limit, or to set one that is nearly reached.
  maxBytes: null
  # -- Bytes that each bucket without a `max_bytes` of its own may hold, for a NATS account that requires a limit of every stream.
  bucketMaxBytes: null
  # -- Services of a parent chart, such as `shop`, that are not installed. Their consumers and buckets are not created; existing ones stay.
  without: []
  # -- Teams' durable consumers by service name, in the JetStream API's format. `filter_subjects` is required; other fields default to those
  # in `nats/consumers/`. Each gets `mesh.order`, and `mesh.key_order` unless `buckets` has `inbox_NAME`; its `metadata` overrides them.
  # A new one needs a `deliver_policy` if the stream already holds events for it, and always with `nack`.
  # The team then sets `provisioning.enabled=false` in its own release. Declare each subscriber in the consumer's `metadata`, as
  # in
  # `mesh.subscriber.award-points: '{"event":"payments.payment_processed","majors":[1]}'`.
  consumers: {}
  # -- Buckets of services without a database by name, in the format of `nats/buckets/`.
  buckets: {}
  # -- Retries of the Job, with backoff. A refused change fails it at once. The logs of failed pods are kept for a day.
  backoffLimit: 8
  # -- Deadline of the Job in seconds. NATS may start long after it.
  deadlineSeconds: 3600
  # -- Annotations of the Job.
  annotations: {}
  # -- Resources of the Job.
  resources:
    requests:
      cpu: 50m
      memory: 32Mi
    limits:
      memory: 128Mi

# The web page of docs/observer.md. It is installed when it has a database and a way to authenticate; one without the other is an error.
observer:
  database:
    # -- Secret with the address of a PostgreSQL database for the observer alone. It creates its tables at start.
    existingSecret: ""
    # -- Key that holds postgres://user:password@host:port/name, user and password percent-encoded.
    urlKey: uri
    tls:
      # -- TLS mode where the address names none: `disable`, `prefer`, `require`, `verify-ca` or `verify-full`. With `caSecret`,
      # `require` and no mode are `verify-ca`.
      mode: ""
      # -- Secret with the certificate of the authority that signed the server's.
      caSecret: ""
      # -- Key of that Secret.
      caKey: ca.crt
      # -- Secret with a client certificate, for mutual TLS.
      clientSecret: ""
      # -- Key of the certificate.
      certKey: tls.crt
      # -- Key of the private key.
      keyKey: tls.key
  nats:
    # -- Secret with the credentials of the NATS user `mesh-observer`. Required when `nats.existingSecret` is set, except with
    # `global.defaultSecrets`: the observer never gets the operator's. The address and `nats.tls` are shared.
    existingSecret: ""
    # -- Key of that Secret.
    credsKey: nats.creds
  auth:
    # -- Secret with bearer tokens of 16 characters or more, separated by commas. They are read at start.
    existingSecret: ""
    # -- Key with the tokens of viewers. Empty for none.
    viewersKey: viewers
    # -- Key with the tokens of operators. Empty for none.
    operatorsKey: operators
    proxy:
      # -- Header in which an authenticating proxy names the user. It needs `networkPolicy.enabled` and `observer.networkPolicy.from`,
      # because any pod in `networks` could send that header.
      userHeader: ""
      # -- Networks that the proxy connects from, as CIDRs.
      networks: []
      # -- Users who are operators. All others are viewers.
      operators: []
  # -- Host names under which browsers reach it, such as that of an Ingress, with the port if the address has one. The names of its
  # Service and localhost are always allowed.
  hosts: []
  # -- Path under which an Ingress publishes it, such as /observer.
  pathPrefix: ""
  # -- How long a finished flow is kept after its last event.
  retention: 14d
  service:
    # -- Port of its Service, which is of the type ClusterIP. An Ingress with TLS goes into `extraObjects`.
    port: 80
    # -- Annotations of the Service.
    annotations: {}
  serviceMonitor:
    # -- Whether the Prometheus operator scrapes it. It does anyway with `metrics.prometheusRule.enabled`, whose alerts need the metrics.
    enabled: false
    # -- Labels by which Prometheus selects the ServiceMonitor. Those of `metrics.prometheusRule` when it is empty.
    labels: {}
    # -- Time between scrapes.
    interval: 30s
  # These apply with `networkPolicy.enabled`.
  networkPolicy:
    # -- Who may connect, as a list of `NetworkPolicyPeer`: the ingress controller or proxy, and Prometheus. Nobody when it is empty.
    from: []
    database:
      # -- Where the database is. Anywhere when it is empty.
      to: []
      # -- Its port.
      port: 5432
  # -- Resources of its pod.
  resources:
    requests:
      cpu: 100m
      memory: 96Mi
    limits:
      memory: 256Mi

dashboards:
  # -- Whether to create a ConfigMap for each Grafana dashboard.
  enabled: false
  # -- Their namespace. Defaults to the release's.
  namespace: ""
  # -- Labels by which Grafana's sidecar finds them.
  labels:
    grafana_dashboard: "1"
  # -- Their annotations, such as the folder.
  annotations: {}

metrics:
  prometheusRule:
    # -- Whether to create a PrometheusRule with the mesh-wide alerts.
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
    # -- Namespaces of this mesh's services. Defaults to the release's, which is also the one that alerts carry.
    servicesIn: []
    # -- Base URL of the runbooks, which the person on call can open.
    runbookUrl: docs/runbooks

networkPolicy:
  # -- Whether to limit the chart's NATS clients to NATS and DNS. A default-deny namespace needs this.
  enabled: false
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

serviceAccount:
  # -- Whether to create a ServiceAccount.
  create: true
  # -- Name of the ServiceAccount, or of an existing one if none is created.
  name: ""
  # -- Annotations of the account.
  annotations: {}
  # -- Whether pods get a token for the Kubernetes API. No program of the mesh uses one.
  automount: false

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
# -- Annotations of all pods, those of Jobs and of `helm test` included.
podAnnotations: {}
# -- Annotations that override those for the pods of Jobs and of `helm test`. An injected agent keeps such a pod from ending, so for Vault
# set `vault.hashicorp.com/agent-pre-populate-only: "true"` here.
jobPodAnnotations: {}
# -- Labels of all pods, that of `helm test` and those of `devStack` included.
podLabels: {}
# -- Node selector of the pods.
nodeSelector: {}
# -- Tolerations of the pods.
tolerations: []
# -- Affinity of the pods.
affinity: {}
# -- Priority class of the pods.
priorityClassName: ""
# -- Extra objects of the release, as maps or as template text.
extraObjects: []

# The servers of `global.devStack.enabled`.
# To change the size of a volume, delete its StatefulSet and the volume, with the data.
devStack:
  # -- Services that get a database, and a Secret that their chart finds.
  # Names added after the first install get no database.
  databases: []
  # -- A project's services to install in the same release, each with a database. A value is the text of the service's file in
  # helm/values/, so pass it as `--set-file devStack.services.NAME=FILE`.
  services: {}
  # -- Values of the chart `service` that override those files. They need `image.tag`.
  serviceValues:
    replicaCount: 1
  nats:
    # -- Image of the NATS server, 2.14.6 or newer.
    image: nats:2.15.1
    # -- Size of its volume. It cannot be changed later.
    storage: 2Gi
    # -- Its resources.
    resources:
      requests:
        cpu: 100m
        memory: 128Mi
      limits:
        memory: 512Mi
  postgres:
    # -- Image of PostgreSQL, 15 or newer.
    image: postgres:18
    # -- User id that the image runs PostgreSQL as.
    user: 999
    # -- Size of its volume. It cannot be changed later.
    storage: 2Gi
    # -- Its resources.
    resources:
      requests:
        cpu: 100m
        memory: 256Mi
      limits:
        memory: 1Gi
  # -- Storage class of both volumes. Defaults to the cluster's.
  storageClass: ""

tests:
  # -- Whether `helm test` compares NATS with the declarations.
  enabled: true
