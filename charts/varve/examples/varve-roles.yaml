# Runs the roles in separate pods, so that they scale independently. Apply this file after
# varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-roles.yaml
#
# Senders keep using the Service varve, which now selects the distributors. Queries and the web UI
# are served by varve-queriers, which Grafana's data sources point to.

roles: [ingester]

workers:
  distributors:
    roles: [distributor]
    replicas: 2
    resources: {requests: {cpu: "1", memory: 2Gi}, limits: {memory: 2Gi}}
    autoscaling: {maxReplicas: 10}
  queriers:
    roles: [querier, store-gateway]
    replicas: 2
    resources: {requests: {cpu: "2", memory: 16Gi}, limits: {memory: 16Gi}}
    autoscaling: {maxReplicas: 10}
  background:
    roles: [compactor, ruler]
    resources: {requests: {cpu: "1", memory: 4Gi}, limits: {memory: 4Gi}}
