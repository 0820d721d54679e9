# The chart mesh for a project of your own: NATS, the stream, the observer and the toolbox. Each service's release adds its consumer.
global:
  defaultSecrets: true
server:
  enabled: true
  minNodes: 3
toolbox:
  enabled: true
observer:
  database:
    existingSecret: observer-app
  auth:
    existingSecret: observer-tokens
