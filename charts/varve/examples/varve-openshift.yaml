# Varve on OpenShift, whose restricted-v2 policy assigns the user and group IDs of each namespace.
# Apply this file after varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-openshift.yaml

podSecurityContext:
  runAsUser: null
  runAsGroup: null
  fsGroup: null
