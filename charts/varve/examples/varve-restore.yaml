# Stops all pods, and prepares a restore of the whole bucket from the backup of varve-backup.yaml.
# Follow the procedure in docs/operations/kubernetes.md, and upgrade without this file when the
# restore is complete:
#
#   helm upgrade --install varve charts/varve -n monitoring -f charts/varve/examples/varve.yaml \
#     -f charts/varve/examples/varve-backup.yaml -f charts/varve/examples/varve-restore.yaml
#   kubectl -n monitoring create job varve-restore-check --from=cronjob/varve-restore

replicas: 0

restore:
  enabled: true
  objstoreSecret: {name: varve-backup}
  # After you have checked the plan, replace this flag with --snapshot=ID.
  args: [--dry-run]
