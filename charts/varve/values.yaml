# Number of pods with a volume. From three on, three of them keep each sample until
# it is in the bucket, and one may be away. Before you lower it, drain the node that goes
# (docs/operations/kubernetes.md).
replicas: 3

# Their roles, of which ingester is one; the others are then for workers. Empty = all.
roles: []

bucket:
  # The bucket that all pods share, and by which they are one cluster: s3://bucket/prefix,
  # az://container/prefix or gs://bucket/prefix. Empty = on the volume of the only pod.
  url: ""
  # Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and
  # AWS_SECRET_ACCESS_KEY. Not needed where the service account may use the bucket.
  existingSecret: ""

# Varve's configuration file: docs/operations/settings.md has all settings and their defaults.
# The chart sets data_dir, bucket.url, server.http_listen and server.grpc_listen by flags,
# which win.
config: {}
  # bucket:
  #   client:
  #     options:
  #       aws_region: eu-central-1
  #       aws_endpoint_url: http://minio.storage:9000
  # federation:
  #   store_api: {listen: "0.0.0.0:10901"}   # the service has this port, too

# Limits of tenants, with the keys defaults and tenants, in place of config.limits. Pods read
# a change within minutes; only the first limits restart them.
limits: {}
  # defaults: {retention: 1y}
  # tenants:
  #   team-a: {max_series: 1000000}

global:
  # A registry that images come from, for all charts of an umbrella.
  imageRegistry: ""
  # Secrets with its credentials, as [registry] or [{name: registry}].
  imagePullSecrets: []

image:
  # No registry has an image yet: build one with the Containerfile, and name yours here.
  registry: ""
  repository: varve
  # Empty = the chart's appVersion.
  tag: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

volume:
  # Room on each pod for the samples of some hours, and for blocks under way. An upgrade alone
  # cannot change it (docs/operations/kubernetes.md).
  size: 50Gi
  # Empty = the Kubernetes cluster's default.
  storageClass: ""

# Requests and limits of each pod. Varve's bounds on memory follow the limit: a quarter of it is
# for queries, for one. What active series take comes on top, 1 to 2.5 KB each
# (docs/operations/overload.md). Without a limit a pod takes what the machine has.
resources: {}
  # requests: {cpu: "1", memory: 4Gi}
  # limits: {memory: 8Gi}

serviceAccount:
  # Whether the chart makes it; eksctl or Terraform may have.
  create: true
  # Empty = that of the StatefulSet. EKS Pod Identity goes by this name.
  name: ""
  # By which a cloud lets pods use the bucket without a Secret, such as
  # eks.amazonaws.com/role-arn, azure.workload.identity/client-id or
  # iam.gke.io/gcp-service-account.
  annotations: {}

# Further labels of the pods, such as azure.workload.identity/use: "true", and annotations.
podLabels: {}
podAnnotations: {}

# Further environment variables, as in Kubernetes: [{name: AZURE_CLIENT_ID, value: …}]
env: []

# Whether pods listen on IPv6, too. They must where their first address is of that kind, and
# cannot on machines whose kernel has it turned off.
ipv6: false

# Labels of the machines on which pods may run, taints that they tolerate, and other rules.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""

# Processes of some roles beside the pods above: for queries or writes that need more than
# those can give. They keep nothing on disk. Grafana is given the first that are queriers.
workers: {}
  # queriers:
  #   roles: [querier, store-gateway]
  #   replicas: 2
  #   resources: {requests: {cpu: "2"}, limits: {memory: 8Gi}}
  #   # Between replicas and so many, by how much they use of the cores that they request.
  #   autoscaling: {maxReplicas: 10, targetCPUUtilizationPercentage: 70}

# How long a pod may take to stop: 5 s until nothing is sent to it any more, then up to
# config.server.shutdown_timeout (60 s).
terminationGracePeriodSeconds: 90

access:
  # Names of Secrets whose files pods find in /etc/varve-secrets/NAME, for config.server.web_config_file,
  # config.auth and config.rpc.tls (docs/operations/access.md). They are read again when they change.
  secrets: []
  # Whether the web configuration encrypts the HTTP API, so that probes, Prometheus and Grafana
  # use https.
  https: false

service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  # Such as service.beta.kubernetes.io/aws-load-balancer-scheme: internal.
  annotations: {}
  # The port on each machine, for NodePort; 0 = any.
  nodePort: 0
  # Who makes the load balancer, such as service.k8s.aws/nlb; empty = the cloud's default.
  loadBalancerClass: ""
  # Who may reach a load balancer, as 10.0.0.0/8.
  loadBalancerSourceRanges: []

ingress:
  # Whoever gets through reaches all that Varve has: have the ingress, or config.auth, check who
  # calls.
  enabled: false
  ingressClassName: ""
  annotations: {}
  hosts: []
  # A path other than / must be config.server.path_prefix, too, unless the ingress takes it away.
  path: /
  # As in Kubernetes: [{secretName: varve-tls, hosts: [varve.example.org]}]
  tls: []

route:
  main:
    # An HTTPRoute of the Gateway API, in place of an ingress.
    enabled: false
    annotations: {}
    hostnames: []
    # [{name: gateway, namespace: gateways}]
    parentRefs: []

networkPolicy:
  # Whether only Varve's own pods reach the port by which they talk to each other. Clients
  # reach the others from everywhere.
  enabled: true

defaultRules:
  # Whether the Prometheus Operator has alerts about Varve itself: true, false or auto, as below.
  create: auto

serviceMonitor:
  # Whether the Prometheus Operator has Varve scraped: true, false, or auto = if Kubernetes
  # knows ServiceMonitors when the chart is installed.
  enabled: auto
  # The Operator's Prometheus reads only ServiceMonitors and rules with the labels that it is told
  # to select. kube-prometheus-stack selects the name of its own release.
  labels:
    release: kube-prometheus-stack
  # How Prometheus says who it is, where config.auth asks for that, with the keys of an endpoint
  # of a ServiceMonitor: basicAuth, authorization, tlsConfig.
  endpoint: {}

grafana:
  # Whether Grafana's sidecar, as in kube-prometheus-stack, finds Varve's data sources. None
  # is Grafana's default. The sidecar looks in its own namespace unless told otherwise. Of
  # several releases with one Grafana only one can have them.
  datasources: true
  # The same for a dashboard about Varve itself.
  dashboards: true
