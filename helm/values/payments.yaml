# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "payments"
image:
  repository: shop/payments
nats:
  existingSecret: payments-nats
database:
  existingSecret: payments-app
