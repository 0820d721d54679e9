# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "notifications"
image:
  repository: shop/notifications
nats:
  existingSecret: notifications-nats
database:
  enabled: false
