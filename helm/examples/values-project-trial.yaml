# The chart mesh with servers of its own, for a trial of your project on one node. Add the services with --set-file.
global:
  devStack:
    enabled: true
toolbox:
  enabled: true
