image:
  repository: registry.example.org/travel/trips
  tag: ""
mesh:
  # Where the images of the sidecar and of meshctl are.
  imageRegistry: registry.example.org
  sidecar:
    # The port on which your program listens.
    port: 3000
