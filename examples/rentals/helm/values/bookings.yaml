# Written by `meshctl sync`. Put your own values into a second file, or remove this line to edit this one.
nameOverride: "bookings"
image:
  repository: rentals/bookings
nats:
  existingSecret: bookings-nats
database:
  existingSecret: bookings-app
