# For the official NATS chart (https://nats-io.github.io/k8s/helm/charts, 2.x): a cluster of three that syncs before it acknowledges, admits
# only the mesh's users, and meets the `restricted` standard.
#
# Written against version 2.14.2 of that chart. Our tests check these values but do not render the chart, so review the output of `helm
# template` before you use another version.
#
# Install that chart as the release `nats`, and pass its namespace to `meshctl secrets create --nats-namespace`. In the chart
# `mesh`, turn `server` off, and set `provisioning.streamReplicas` and `maxBytes`. Reload the servers again after you add a
# service.
config:
  cluster:
    enabled: true
    replicas: 3
    # A server that joins the cluster can read and publish anything, so routes require a certificate.
    tls:
      enabled: true
      secretName: nats-routes
      dir: /etc/nats-certs/cluster
      merge:
        # The certificate is its own CA. Without this line, the system's CAs would be trusted.
        ca_file: /etc/nats-certs/cluster/tls.crt
  jetstream:
    enabled: true
    merge:
      # Sync every write before acknowledging it.
      sync_interval: always
    fileStore:
      # The rest is for the file system and the logs of Raft: a server whose disk was full stores nothing until it is restarted.
      maxSize: 18Gi
      pvc:
        size: 20Gi
  monitor:
    enabled: true
  merge:
    # The users that `meshctl secrets` prints, or that the chart `mesh` renders. The server reads it again when it changes.
    $include: ../mesh-users/users.conf
container:
  image:
    # The default of that chart version is older than Sagamesh supports.
    tag: 2.15.1-alpine
  merge:
    # The chart requests no resources, and such pods are evicted first.
    resources:
      requests:
        cpu: 500m
        memory: 1Gi
    # Before 1.34, Kubernetes rolls pods that start in parallel without regard to `minReadySeconds` (kubernetes/kubernetes#119234).
    readinessProbe:
      initialDelaySeconds: 40
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
  patch:
    - op: add
      path: /volumeMounts/-
      value:
        name: mesh-users
        mountPath: /etc/mesh-users
reloader:
  merge:
    resources:
      requests:
        cpu: 10m
        memory: 32Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
# The servers' own metrics; no alert of the mesh needs them. With the Prometheus Operator, add `podMonitor: {enabled: true}`.
promExporter:
  enabled: true
  merge:
    resources:
      requests:
        cpu: 10m
        memory: 32Mi
    securityContext:
      allowPrivilegeEscalation: false
      capabilities:
        drop: [ALL]
statefulSet:
  merge:
    spec:
      # Give each server time to catch up and be found by clients before the next is replaced.
      minReadySeconds: 30
podTemplate:
  merge:
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile:
          type: RuntimeDefault
  patch:
    - op: add
      path: /spec/volumes/-
      value:
        name: mesh-users
        configMap:
          name: mesh-users
  topologySpreadConstraints:
    kubernetes.io/hostname:
      maxSkew: 1
      whenUnsatisfiable: DoNotSchedule
natsBox:
  enabled: false
