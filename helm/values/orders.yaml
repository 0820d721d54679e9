# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "orders"
image:
  repository: shop/orders
nats:
  existingSecret: orders-nats
database:
  existingSecret: orders-app
