# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "cards"
image:
  repository: rentals/cards
nats:
  existingSecret: cards-nats
database:
  existingSecret: cards-app
