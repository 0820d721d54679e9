# -- Values of a chart that this one is a part of: `imageRegistry`, `imagePullSecrets`, `nats.url`, `devStack.enabled`.
# `devStack.enabled: true` brings one NATS server and one PostgreSQL server for a trial; everything in them is lost with
# their volumes, and nobody has to prove who he is.
global: {}
# -- Name of the chart in labels and object names.
nameOverride: ""
# -- Full name of the objects, in place of one made of the release and the chart.
fullnameOverride: ""

image:
  # -- Registry of the image. `global.imageRegistry` when it is empty.
  registry: ""
  # -- Name of the image of `meshctl`.
  repository: event-mesh/meshctl
  # -- Tag of the image. The chart's `appVersion` when it is empty.
  tag: ""
  # -- Digest of the image, `sha256:` and 64 digits. It wins over the tag.
  digest: ""
  # -- When the image is pulled.
  pullPolicy: IfNotPresent
# -- Secrets for pulling the image, as `- name: NAME`.
imagePullSecrets: []

nats:
  # -- NATS servers, separated by commas, as nats://host:port. Required here or as `global.nats.url`.
  url: ""
  # -- Secret with the credentials of the operator: a .creds file or a bare nkey seed. It is mounted as a file.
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

authorization:
  # -- Public nkeys by user, `orders: [U..]` for instance, as `meshctl nats keys` prints them. With any, a ConfigMap whose name
  # ends with `-users` holds `users.conf`: the part of the NATS server's configuration with the permissions of
  # `nats/users.json`. A user has two keys while it goes from one to the other.
  publicKeys: {}
  # -- Users of teams beside those of the shop, as `meshctl nats permissions --catalogue` prints them.
  users: []
  # -- Namespace of that ConfigMap: that of the NATS server. That of the release when it is empty.
  namespace: ""

provisioning:
  # -- Who makes NATS what is declared: a `job` with every install and upgrade, the controller NACK by custom resources (`nack`),
  # or nobody (`none`).
  mode: job
  # -- For `nack`: the resource `Account` by which the controller connects. As the controller itself does when it is empty.
  nackAccount: ""
  # -- Replicas of stream and buckets in a cluster: 1, 3 or 5. As declared in `nats/` when it is not set. A stream that has more keeps
  # them.
  streamReplicas: null
  # -- Days that the stream keeps facts. As declared in `nats/` when it is not set. The inboxes in `nats/buckets/` remember for at least
  # twice as long then; one in `buckets` has to say so itself, in `max_age`.
  maxAgeDays: null
  # -- Bytes that the stream may hold; beyond them it refuses what is new. As declared in `nats/` when it is not set. The Job refuses a
  # limit that the stream has nearly reached, and one that is taken away.
  maxBytes: null
  # -- Bytes that each bucket without a `max_bytes` of its own may hold, for a NATS account that requires a limit of every stream.
  bucketMaxBytes: null
  # -- Whether the consumers and buckets of the shop's services are wanted.
  shop: true
  # -- Services of the shop that are not installed, `notifications` for instance: their consumers and buckets are not made. What is
  # there already stays.
  without: []
  # -- Durable consumers of teams by the name of the service, in the words of the JetStream API. What is left out is as in
  # `nats/consumers/`; `filter_subjects` is required.
  consumers: {}
  # -- Buckets of services without a database by name, in the words of the JetStream API, as in `nats/buckets/`.
  buckets: {}
  # -- Pods that the Job may make after the first, each later than the one before. Their logs stay.
  backoffLimit: 8
  # -- Seconds that the Job may take: NATS may come up long after it.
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

dashboards:
  # -- Whether a ConfigMap for each Grafana dashboard is made.
  enabled: false
  # -- Namespace of the ConfigMaps. That of the release when it is empty.
  namespace: ""
  # -- Labels by which Grafana's sidecar finds them.
  labels:
    grafana_dashboard: "1"
  # -- Annotations of them, the folder for instance.
  annotations: {}

metrics:
  prometheusRule:
    # -- Whether the Prometheus operator is given the alerts about the whole mesh.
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
    # -- Namespaces whose services are this mesh. That of the release when it is empty. Alerts carry the release's.
    servicesIn: []
    # -- Folder of the runbooks, as an address that whoever is woken can open.
    runbookUrl: docs/runbooks

networkPolicy:
  # -- Whether the pods that speak to NATS may reach it and nothing else. Where a namespace denies everything, they need this.
  enabled: false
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

serviceAccount:
  # -- Whether the pods get an account of their own.
  create: true
  # -- Name of the account; that of an existing one when none is created.
  name: ""
  # -- Annotations of the account.
  annotations: {}
  # -- Whether pods get a token for the Kubernetes API. No program of the mesh uses one.
  automount: false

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
# -- Annotations of the pods.
podAnnotations: {}
# -- Labels of all pods, that of `helm test` and those of `devStack` included.
podLabels: {}
# -- Labels of the nodes that pods may run on.
nodeSelector: {}
# -- Taints of nodes that pods put up with.
tolerations: []
# -- Affinity of the pods.
affinity: {}
# -- Priority class of the pods.
priorityClassName: ""
# -- More objects of the release, as maps or as text that is rendered as a template.
extraObjects: []

# What `global.devStack.enabled` brings.
devStack:
  # -- Databases, each with a Secret that the chart of the service finds. A service is one name.
  databases: [orders, payments, inventory]
  nats:
    # -- Image of the NATS server, 2.14 or newer.
    image: nats:2.15.1
    # -- Size of its volume. It cannot be changed later.
    storage: 2Gi
    # -- Resources of it.
    resources:
      requests:
        cpu: 100m
        memory: 128Mi
      limits:
        memory: 512Mi
  postgres:
    # -- Image of PostgreSQL, 15 or newer.
    image: postgres:18
    # -- Number of the user that the image runs PostgreSQL as.
    user: 999
    # -- Size of its volume. It cannot be changed later.
    storage: 2Gi
    # -- Resources of it.
    resources:
      requests:
        cpu: 100m
        memory: 256Mi
      limits:
        memory: 1Gi
  # -- Storage class of both volumes. The default of the cluster when it is empty.
  storageClass: ""

tests:
  # -- Whether `helm test` has a pod: it compares NATS with what is declared.
  enabled: true
