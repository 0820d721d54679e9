# Migrations before anything changes, by a role of their own, and as many pods as the processor time asks for.
image:
  repository: sagamesh/payments
nats:
  url: nats://nats.nats.svc:4222
  existingSecret: payments-nats
database:
  existingSecret: payments-database
  migration:
    existingSecret: payments-db-app
migrations:
  mode: hook
autoscaling:
  mode: hpa
# A deposit creates money, so it needs a token.
extraEnv:
  - name: PAYMENTS_API_TOKEN
    valueFrom:
      secretKeyRef:
        name: api-tokens
        key: payments
