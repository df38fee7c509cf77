# Imports the history in a Thanos bucket (docs/operations/kubernetes.md). Apply this file after
# varve.yaml, and upgrade without it when the import is complete:
#
#   kubectl -n monitoring create secret generic thanos-objstore --from-file=objstore.yml
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-import.yaml

import:
  enabled: true
  objstoreSecret: {name: thanos-objstore}
  # Add --dry-run to check the plan first.
  args: [--replica-label=replica]
  resources:
    requests: {cpu: "4"}
    limits: {memory: 4Gi}
  volume: {size: 200Gi}
