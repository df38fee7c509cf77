# A single Varve pod without a bucket, for evaluation. All data is on the pod's volume and is lost
# if the volume is deleted. Set your own image, then run:
#
#   helm upgrade --install varve charts/varve -n monitoring -f charts/varve/examples/varve-trial.yaml

replicas: 1

image:
  repository: registry.example.org/varve

limits:
  defaults:
    retention: 15d

resources:
  limits: {memory: 2Gi}

volume:
  size: 20Gi

serviceMonitor:
  labels:
    # The release name of the kube-prometheus-stack whose Prometheus should scrape Varve.
    release: kube-prometheus-stack
