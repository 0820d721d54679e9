global:
  # -- Registry of every image.
  imageRegistry: ""
  # -- Secrets for pulling every image, as `- name: NAME`.
  imagePullSecrets: []
  # -- Whether Secrets default to `<name>-nats`, as `meshctl secrets` names them, and to `<name>-app` for a database.
  defaultSecrets: false
  # -- Whether an upgrade may remove NATS servers that this release has installed. Their volumes stay.
  allowNatsRemoval: false
  nats:
    # -- NATS servers of every chart, separated by commas, as nats://host:port.
    url: ""
  devStack:
    # -- One NATS server and one PostgreSQL server for a trial.
    enabled: false

# The values of the chart mesh.
mesh:
  # -- Whether stream, buckets and consumers are applied by this release.
  enabled: true
  provisioning:
    # -- Services that are not installed and get no consumer. Remove a service from this list when you enable it.
    without: [notifications]
  devStack:
    # -- The databases of a trial.
    databases: [orders, payments, inventory]

# The values of the chart service, for each of them.
orders:
  # -- Whether it is installed.
  enabled: true
  image:
    # -- Name of its image.
    repository: sagamesh/orders
  # -- Its extra environment variables.
  extraEnv:
    - name: ORDERS_FLOW_DEADLINE_SECONDS
      value: "3600"

payments:
  # -- Whether it is installed. Outside a trial it needs PAYMENTS_API_TOKEN, in `extraEnv` or from the Secret `payments-env`.
  enabled: true
  image:
    # -- Name of its image.
    repository: sagamesh/payments

inventory:
  # -- Whether it is installed. Outside a trial it needs INVENTORY_API_TOKEN, in `extraEnv` or from the Secret `inventory-env`.
  enabled: true
  image:
    # -- Name of its image.
    repository: sagamesh/inventory

notifications:
  # -- Whether it is installed. It needs a mail server, see `extraEnv`, and its consumer: see `mesh.provisioning.without`.
  enabled: false
  image:
    # -- Name of its image.
    repository: sagamesh/notifications
  database:
    # -- It has no database: its state is in NATS buckets.
    enabled: false
  # -- NOTIFICATIONS_SMTP_URL, NOTIFICATIONS_FROM and NOTIFICATIONS_CUSTOMER_DOMAIN are required.
  extraEnv: []
