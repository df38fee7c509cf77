# Varve on Azure Kubernetes Service, with a workload identity for the storage container and an nginx
# ingress. The ingress has no authentication; see varve-logins.yaml. Set your own image, storage
# account and identity, then run:
#
#   helm upgrade --install varve charts/varve -n monitoring -f charts/varve/examples/varve-aks.yaml

image:
  repository: registry.example.org/varve

bucket:
  url: az://metrics/varve

config:
  bucket:
    client:
      options:
        azure_storage_account_name: example

# To use the nodes' managed identity, remove serviceAccount and podLabels. If the nodes have several
# identities, select one with env: [{name: AZURE_CLIENT_ID, value: …}].
serviceAccount:
  annotations:
    azure.workload.identity/client-id: 00000000-0000-0000-0000-000000000000
podLabels:
  azure.workload.identity/use: "true"

resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}

ingress:
  enabled: true
  ingressClassName: nginx
  hosts: [varve.example.org]
  annotations:
    # Match config.server.max_write_body. By default, nginx rejects bodies over 1 MiB, and senders
    # then drop the samples.
    nginx.ingress.kubernetes.io/proxy-body-size: 64m
