# For a parent chart whose dependency on this chart has `condition: varve.enabled`.
enabled: true

# Number of stateful pods. With three or more, each sample is stored on three pods until it is in
# the bucket, and one pod may be unavailable. Before you scale down, drain the node that will be
# removed (docs/operations/kubernetes.md). 0 stops all pods, including workers, and keeps the volumes.
replicas: 3

# Whether the stateful pods read their zone from their Kubernetes node, which needs a ClusterRole.
# Varve places the replicas of a partition in different zones. Kubernetes 1.35 and later label each
# pod with its zone, and do not need this. See examples/varve-zones.yaml.
zoneFromNode: false

# Roles of the stateful pods, which must include ingester. Assign the remaining roles to workers. An
# empty list means all roles.
roles: []

bucket:
  # URL of the bucket that all pods share: s3://bucket/prefix, az://container/prefix or
  # gs://bucket/prefix. Pods with the same bucket form one cluster. If empty, blocks are stored on
  # the volume, which requires replicas: 1.
  url: ""
  # Name of a Secret whose keys become environment variables, such as AWS_ACCESS_KEY_ID and
  # AWS_SECRET_ACCESS_KEY. Not needed if the service account grants access to the bucket.
  existingSecret: ""

# Varve's configuration file. See docs/reference/configuration.md for all settings and defaults. The
# chart sets data_dir, bucket.url, server.http_listen and server.grpc_listen with flags, which
# override this file. Helm rejects unknown keys here and in limits.
config: {}
  # bucket:
  #   client:
  #     options:
  #       aws_region: eu-central-1
  #       aws_endpoint_url: http://minio.storage:9000
  # federation:
  #   store_api: {listen: "0.0.0.0:10901"}   # also exposed by the Service; with auth, add tls_server_config

# Per-tenant limits, with the keys defaults and tenants. Use this instead of config.limits. Pods
# reload changes within minutes; they restart only when limits are first set.
limits: {}
  # defaults: {retention: 1y}
  # tenants:
  #   team-a: {max_series: 1000000}

# Recording and alerting rules that Varve evaluates (docs/operations/kubernetes-rules.md). Each entry
# accepts tenant, which defaults to anonymous, and forEach, a label for whose values the rules are
# evaluated separately. Pods reload changed rules; they restart when entries are added or removed.
rules:
  # Rule files, by name.
  files: {}
    # slo:
    #   forEach: cluster
    #   groups:
    #     - name: availability
    #       rules: [{record: "job:up:avg", expr: avg by (job) (up)}]
  # Existing ConfigMaps in the release's namespace. Each key is a rule file.
  configMaps: []
    # - {name: team-a-rules, tenant: team-a}
  # Selectors of PrometheusRule objects. An entry searches the release's namespace, unless it sets
  # namespaces or allNamespaces: true. Without a selector, all objects match.
  prometheusRules: []
    # - selector: {matchLabels: {evaluated-by: varve}}
    #   namespaces: [team-a, team-b]
    #   forEach: cluster

configCheck:
  # Whether to run `varve config check` in a Job before each upgrade. If config, limits or
  # rules.files is invalid, Helm then changes nothing. Disable the check if it needs a Secret that
  # the same upgrade creates, or a file that a sidecar provides.
  enabled: true

readinessCheck:
  # Whether an upgrade fails if it would restart a stateful pod while another one is not ready.
  # Disable the check for an upgrade that repairs the unready pods.
  enabled: true

rbac:
  # Whether to grant the service account the permissions that rules.prometheusRules and zoneFromNode
  # need. Without these values, the chart grants no permissions.
  create: true

# Name of the StatefulSet and the Service, and prefix of the other names. Defaults to the release
# name, with "-varve" appended if it lacks "varve". Changing it creates pods with new volumes.
fullnameOverride: ""

# Additional labels of all objects and pods, except for volume claims.
commonLabels: {}

global:
  # Image registry for all charts of an umbrella chart. Overrides image.registry.
  imageRegistry: ""
  # Image pull Secrets, as [registry] or [{name: registry}].
  imagePullSecrets: []

image:
  # There is no published image yet. Build one with the Containerfile and set its location here.
  registry: ""
  repository: varve
  # Defaults to the chart's appVersion.
  tag: ""
  # Digest that pins the image, such as sha256:…. The container runtime then ignores the tag.
  digest: ""
  # Always, IfNotPresent or Never.
  pullPolicy: IfNotPresent

volume:
  # Volume size per pod. The volume holds several hours of samples and the blocks being built. A
  # Helm upgrade alone cannot change the size (docs/operations/kubernetes.md).
  size: 50Gi
  # Defaults to the cluster's default storage class.
  storageClass: ""

# Resource requests and limits of each stateful pod. The memory request and limit default to 4Gi. If
# you set only one of them, the other gets the same value. Each active series needs about 2 KiB in
# each pod that stores it, and Varve refuses new series when memory is short. All memory budgets
# scale with the limit (docs/operations/overload.md). Without a CPU limit, the CPU request of every
# pod defaults to 250m.
resources: {}
  # requests: {cpu: "1", memory: 4Gi}
  # limits: {memory: 8Gi}

serviceAccount:
  # Whether to create the service account. Disable this if eksctl or Terraform creates it.
  create: true
  # Defaults to the name of the StatefulSet. EKS Pod Identity refers to this name.
  name: ""
  # Annotations that grant access to the bucket without a Secret, such as
  # eks.amazonaws.com/role-arn, azure.workload.identity/client-id or iam.gke.io/gcp-service-account.
  annotations: {}

# Additional pod labels, such as azure.workload.identity/use: "true", and pod annotations.
podLabels: {}
podAnnotations: {}

# Additional environment variables, such as [{name: AZURE_CLIENT_ID, value: …}].
env: []
# Additional sources of variables, such as [{secretRef: {name: …}}]. Variables in
# bucket.existingSecret take precedence.
envFrom: []

# Timing of the probes: initialDelaySeconds, periodSeconds, timeoutSeconds, successThreshold and
# failureThreshold. The pods have a startup probe only if you set one of its fields.
readinessProbe: {}
livenessProbe: {}
startupProbe: {}

podDisruptionBudget:
  # Whether to create one budget for the stateful pods and one for each entry of workers.
  enabled: true
  # maxUnavailable (1 by default), minAvailable and unhealthyPodEvictionPolicy apply only to the
  # stateful pods. At most one of these pods may be unavailable. With replicas: 2, maxUnavailable
  # defaults to 0, which blocks drains, because each eviction would stop writes.

# Additional Kubernetes objects, as mappings or strings. Helm renders each one as a template.
extraObjects: []

# Additional flags of `varve run` (docs/reference/cli.md).
extraArgs: []

# Additional volumes of all pods, and their mounts in the Varve container.
extraVolumes: []
extraVolumeMounts: []

# Additional containers and init containers of all pods. The data volume is named data.
extraContainers: []
initContainers: []

# Security context of all pods. Varve runs with any user ID. On OpenShift, which assigns the IDs,
# set runAsUser, runAsGroup and fsGroup to null (examples/varve-openshift.yaml).
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# Security context of the Varve container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# Whether pods also listen on IPv6. Required if the pods' primary address is IPv6. Do not enable it
# on nodes whose kernel has IPv6 disabled.
ipv6: false

# Scheduling constraints for all pods.
nodeSelector: {}
tolerations: []
affinity: {}
priorityClassName: ""
# A constraint without a labelSelector applies separately to the stateful pods and to each entry of
# workers.
topologySpreadConstraints:
  - {topologyKey: topology.kubernetes.io/zone, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}
  - {topologyKey: kubernetes.io/hostname, maxSkew: 1, whenUnsatisfiable: ScheduleAnyway}

# Stateless Deployments that run selected roles in addition to the stateful pods. Use them to scale
# queries or writes independently. Grafana's data sources point to the first workers with the
# querier role. The memory request and limit of a worker default to 2Gi.
workers: {}
  # queriers:
  #   roles: [querier, store-gateway]
  #   # 0 stops these workers, also with autoscaling.
  #   replicas: 2
  #   resources: {requests: {cpu: "2"}, limits: {memory: 8Gi}}
  #   # Scale between replicas and maxReplicas, based on CPU usage relative to the request.
  #   autoscaling: {maxReplicas: 10, targetCPUUtilizationPercentage: 70}
  #   # A volume that is deleted with its pod, instead of space on the machine's disk.
  #   volume: {size: 100Gi, storageClass: fast}
  #   podDisruptionBudget: {maxUnavailable: 25%}
  #   # See "Customize the pods" in docs/operations/kubernetes.md for all pod settings.
  #   nodeSelector: {capacity: spot}
  #   tolerations: [{key: spot, operator: Exists}]

# A Job that runs `varve tools import` with the limits and bucket credentials of the other pods. It
# also accepts pod settings, such as nodeSelector (docs/operations/kubernetes.md).
import:
  # Disable this when the import is complete. Otherwise, an upgrade can start the import again.
  enabled: false
  # Flags of the import, and the URL of the source unless objstoreSecret describes the source.
  args: []
  # Secret with the source's Thanos objstore.yml. All its keys are mounted in /etc/varve-import.
  objstoreSecret:
    name: ""
    key: objstore.yml
  # Additional variables, for $(NAME) in args and in the objstore file.
  env: []
  envFrom: []
  # The memory request and limit default to 4Gi. The import processes one block per core at a time,
  # and at most one per 700Mi of the memory limit.
  resources: {}
  # Scratch volume. Each block in progress needs up to twice its size.
  volume:
    size: 100Gi
    # Defaults to the storage class of the stateful pods.
    storageClass: ""
  # Maximum number of retries after a failure. Evictions do not count.
  backoffLimit: 6

# A CronJob that runs `varve backup`. It also accepts pod settings, such as env, envFrom, extraVolumes
# and nodeSelector (docs/operations/kubernetes.md).
backup:
  enabled: false
  # Cron schedule, in the time zone of the Kubernetes control plane. The CronJob is suspended while
  # restore.enabled is true or replicas is 0.
  schedule: "0 */6 * * *"
  # URL of the backup bucket, which is accessed with the server and the credentials of
  # Varve's bucket. Can also be a directory in backup.extraVolumeMounts.
  destination: ""
  # Secret with a Thanos objstore.yml that describes the backup bucket and its own credentials, as an
  # alternative to destination. All its keys are mounted in /etc/varve-backup.
  objstoreSecret:
    name: ""
    key: objstore.yml
  # Number of snapshots to keep, and period in which to keep all snapshots, such as 30d. Each backup
  # prunes the other snapshots. If neither value is set, all snapshots are kept.
  keepLast: 0
  keepWithin: ""
  # Maximum time without a successful backup, in m, h or d. VarveBackupTooOld then fires. The alert
  # needs kube-state-metrics.
  maxAge: 13h
  # Cron schedule of a second CronJob, which reads the whole newest snapshot and verifies its
  # checksums. The next backup replaces the damaged files. An empty value disables the verification.
  verifySchedule: "30 3 * * 0"
  # Maximum time without a successful verification, in m, h or d. VarveBackupTooOld then fires.
  verifyMaxAge: 8d
  # Secret that replaces bucket.existingSecret in the Job. The backup only reads Varve's bucket.
  bucketSecret: ""
  # A separate cloud identity for the Job. By default, the Job uses the service account of the
  # servers, without its Kubernetes API token.
  serviceAccount:
    create: false
    # Name of the account. If create is true, it defaults to the name of the CronJob.
    name: ""
    annotations: {}
  # The memory request and limit default to 1Gi.
  resources: {}
  # Maximum number of retries after a failure. Evictions do not count.
  backoffLimit: 6

# The template of a Job that runs `varve restore`. Helm never starts the Job; follow the procedure in
# docs/operations/kubernetes.md. It accepts the same pod settings as backup, but does not inherit them.
restore:
  # Disable this when the restore is complete, because it suspends backups.
  enabled: false
  # Flags of the restore. Without --dry-run or --tenant, replicas must be 0.
  args: []
  # Location of the backup, as a URL or as a Secret whose keys are mounted in /etc/varve-restore.
  # Defaults to the destination of the backup.
  source: ""
  objstoreSecret:
    name: ""
    key: objstore.yml
  # Credentials, as for backup. The restore only reads the backup, and writes to Varve's bucket.
  bucketSecret: ""
  serviceAccount:
    create: false
    name: ""
    annotations: {}
  # The memory request and limit default to 4Gi.
  resources: {}
  # Scratch volume of a restore with --tenant. It is deleted with the pod.
  volume:
    size: 100Gi
    # Defaults to the storage class of the stateful pods.
    storageClass: ""
  # Maximum number of retries after a failure. Evictions do not count.
  backoffLimit: 6

# Whether the import, the backup and the restore get a Secret from the top-level access.secrets, env,
# envFrom or extraVolumes, such as {bucket-ca: true, alertmanager-login: false}. By default, they get
# only the Secrets that they may need (docs/operations/kubernetes.md).
jobSecrets: {}

# Time that a pod may take to stop: 5 s for removal from the Service, then up to
# config.server.shutdown_timeout (60 s by default).
terminationGracePeriodSeconds: 90

access:
  # Secrets to mount at /etc/varve-secrets/NAME, for use in config.server.web_config_file,
  # config.auth and config.rpc.tls (docs/operations/security.md). Varve reloads changed files.
  secrets: []
  # Set this if the web configuration enables TLS, so that probes, Prometheus, Grafana and an ALB or
  # nginx ingress use HTTPS.
  https: false

service:
  # ClusterIP, NodePort or LoadBalancer.
  type: ClusterIP
  # For example, service.beta.kubernetes.io/aws-load-balancer-scheme: internal.
  annotations: {}
  # Node port for the type NodePort. 0 lets Kubernetes choose one.
  nodePort: 0
  # PreferClose keeps clients in the Kubernetes cluster in their own zone (Kubernetes 1.31 or later).
  # Also applies to the Services of workers.
  trafficDistribution: ""
  # Load balancer implementation, such as service.k8s.aws/nlb. Defaults to the cloud's default.
  loadBalancerClass: ""
  # CIDR ranges that may connect to the load balancer, such as 10.0.0.0/8.
  loadBalancerSourceRanges: []

ingress:
  # The ingress exposes all endpoints. Configure authentication in the ingress or in config.auth.
  enabled: false
  ingressClassName: ""
  annotations: {}
  hosts: []
  # If the path is not /, set config.server.path_prefix to the same value, unless the ingress strips
  # the prefix.
  path: /
  # Ingress TLS settings, such as [{secretName: varve-tls, hosts: [varve.example.org]}].
  tls: []

route:
  main:
    # Whether to create a Gateway API HTTPRoute, as an alternative to an ingress.
    enabled: false
    annotations: {}
    hostnames: []
    # For example, [{name: gateway, namespace: gateways}].
    parentRefs: []

networkPolicy:
  # Whether to restrict the internal gRPC port to Varve's own pods. The other ports stay open to all
  # clients.
  enabled: true

defaultRules:
  # Whether to create a PrometheusRule with alerts about Varve: true, false, or auto to create it if
  # the PrometheusRule CRD is installed. `helm template` does not detect CRDs, so it needs true.
  create: auto
  # Alerts to omit, such as {VarveReplicationLag: true}.
  disabled: {}
  # Labels and annotations of all alerts. They replace the alert's own values of the same name.
  additionalRuleLabels: {}
  additionalRuleAnnotations: {}
  # URL of docs/operations/runbooks.md in your copy of the repository or the book. Each alert's
  # runbook_url points to its section. If empty, runbook_url is the path in the repository, because
  # the documentation has no public address.
  runbookUrl: ""

serviceMonitor:
  # Whether to create a ServiceMonitor: true, false, or auto to create it if the ServiceMonitor CRD
  # is installed. `helm template` does not detect CRDs, so it needs true.
  enabled: auto
  # Labels of the ServiceMonitor and the PrometheusRule. They must match Prometheus' selectors;
  # kube-prometheus-stack selects its own release name.
  labels:
    release: kube-prometheus-stack
  # Additional ServiceMonitor endpoint settings, such as basicAuth, authorization and tlsConfig.
  # Required if config.auth enables authentication.
  endpoint: {}

grafana:
  # Whether to provision Varve's data sources through Grafana's sidecar, as used by
  # kube-prometheus-stack. None of them becomes the default data source. By default, the sidecar
  # watches only its own namespace. Enable this in only one release per Grafana.
  datasources: true
  # Whether to provision the dashboard that monitors Varve in the same way.
  dashboards: true
