# Add this to values-nats-official.yaml, so that clients must use TLS. `meshctl secrets create --nats-namespace nats` makes the Secret.
config:
  nats:
    tls:
      enabled: true
      secretName: nats-tls
