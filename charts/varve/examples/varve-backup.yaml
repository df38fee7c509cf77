# Backs up the bucket every six hours (docs/operations/kubernetes.md). The Secret has a Thanos
# objstore.yml with the location and credentials of the backup. Apply this file after varve.yaml:
#
#   kubectl -n monitoring create secret generic varve-backup --from-file=objstore.yml
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-backup.yaml

backup:
  enabled: true
  schedule: "0 */6 * * *"
  objstoreSecret: {name: varve-backup}
  keepWithin: 30d
  # VarveBackupTooOld fires if two backups in a row have failed.
  maxAge: 13h
