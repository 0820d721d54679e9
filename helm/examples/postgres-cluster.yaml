# The database of orders as CloudNativePG makes it: three servers, the role `orders` that owns the tables, and the role
# `orders_service` that reads and writes rows. `docs/install/shop.md` makes those of the other services from it.
apiVersion: postgresql.cnpg.io/v1
kind: Cluster
metadata:
  name: orders-db
spec:
  instances: 3
  storage:
    size: 20Gi
  resources:
    requests:
      cpu: 500m
      memory: 1Gi
    limits:
      memory: 2Gi
  postgresql:
    parameters:
      # What values-service-keda.yaml may open, a rollout included, and 20 for people: `docs/operate.md` has the sum.
      max_connections: "220"
      shared_buffers: 512MB
    # A commit is on two servers before it is acknowledged.
    synchronous:
      method: any
      number: 1
  bootstrap:
    initdb:
      database: orders
      owner: orders
      # The first makes what `managed` gives a password; the others are those of `docs/security.md`.
      postInitApplicationSQL:
        - create role orders_service
        - revoke all on database orders from public
        - grant connect on database orders to orders_service
        - create schema mesh authorization orders
        - grant usage on schema mesh, public to orders_service
        - alter default privileges for role orders in schema mesh, public grant select, insert, update, delete on tables to orders_service
        - alter default privileges for role orders in schema mesh, public grant usage, select on sequences to orders_service
  managed:
    roles:
      - name: orders_service
        login: true
        passwordSecret:
          name: orders-database
