# The whole shop with servers of its own, for a trial on one node.
global:
  devStack:
    enabled: true
mesh:
  toolbox:
    enabled: true
orders:
  replicaCount: 1
payments:
  replicaCount: 1
inventory:
  replicaCount: 1
