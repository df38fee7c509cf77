# Azure Kubernetes Service: the container by a workload identity in place of a key, and an ingress
# of nginx, which lets in whoever reaches it: see varve-logins.yaml. Put your own image, account
# and identity in, then:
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

# For a managed identity of the machines leave these two out. If they have several, choose one:
# env: [{name: AZURE_CLIENT_ID, value: …}].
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
    # As config.server.max_write_body. nginx refuses more than 1 MiB, and senders drop that.
    nginx.ingress.kubernetes.io/proxy-body-size: 64m
