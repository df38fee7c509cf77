# Five pods in three availability zones, with two, two and one pods. Each zone holds one replica of
# every partition, so size the pods such that the smallest zone can hold all series. Apply this file
# after varve.yaml:
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-zones.yaml

replicas: 5

# Not needed on Kubernetes 1.35 and later.
zoneFromNode: true

topologySpreadConstraints:
  # A volume binds its pod to a zone, so wait for capacity instead of using the wrong zone. Honoring
  # taints excludes a zone whose machines are all down, so that the other pods can still restart.
  - topologyKey: topology.kubernetes.io/zone
    maxSkew: 1
    whenUnsatisfiable: DoNotSchedule
    nodeTaintsPolicy: Honor
  - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
