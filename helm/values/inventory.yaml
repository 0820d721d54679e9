# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "inventory"
image:
  repository: shop/inventory
nats:
  existingSecret: inventory-nats
database:
  existingSecret: inventory-app
