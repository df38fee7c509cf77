# Alerts about Varve itself. Varve cannot alert on its own outage, so evaluate these rules in a
# separate Prometheus server. docs/operations/runbooks.md has a runbook for each alert.
#
# Varve's documentation has no public address, so each runbook_url is a path in the repository. To
# get links, replace the path with the URL of your copy, or set defaultRules.runbookUrl in the chart.
groups:
  - name: varve
    rules:
      - alert: VarveDown
        expr: up == 0 and on (job) last_over_time(varve_cluster_version[1h])
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "A Varve process is down."
          description: "Prometheus cannot scrape {{ $labels.instance }} of job {{ $labels.job }}."
          runbook_url: docs/operations/runbooks.md#varvedown
      - alert: VarveClusterProblem
        expr: max by (job) (varve_cluster_problems) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The Varve cluster reports problems."
          description: "{{ $labels.job }} reports {{ $value }} problem(s). Run `varve cluster status` to see their impact and suggested fixes."
          runbook_url: docs/operations/runbooks.md#varveclusterproblem
      - alert: VarveDataLoss
        expr: max by (job) (varve_cluster_data_losses) > 0
        labels: {severity: critical}
        annotations:
          summary: "Varve may have lost acknowledged samples."
          description: "{{ $labels.job }} may lack samples because of lost disks or a restore, so queries of that time range fail. Run `varve cluster status` to see the affected time range."
          runbook_url: docs/operations/runbooks.md#varvedataloss
      - alert: VarveNoLeader
        expr: sum by (job) (varve_raft_leaderless_groups) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Some Varve partitions have no leader."
          description: "Replica groups of {{ $labels.job }} cannot elect a leader. Their tenants cannot write or query recent samples."
          runbook_url: docs/operations/runbooks.md#varvenoleader
      - alert: VarveUnderReplicated
        expr: max by (job) (varve_cluster_under_replicated_partitions) > 0
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: "Some Varve partitions have too few replicas."
          description: "{{ $value }} partition(s) of {{ $labels.job }} have fewer running replicas than expected."
          runbook_url: docs/operations/runbooks.md#varveunderreplicated
      - alert: VarveReplicationLag
        expr: varve_raft_replication_lag_entries > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A Varve follower is falling behind."
          description: "A follower of a group that {{ $labels.instance }} leads lacks {{ $value | humanize }} log entries."
          runbook_url: docs/operations/runbooks.md#varvereplicationlag
      - alert: VarveFrequentLeaderChanges
        expr: sum by (job) (increase(varve_raft_leader_changes_total[30m])) > 10 * sum by (job) (varve_raft_led_groups > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Leaders of Varve partitions change frequently."
          description: "The replica groups of {{ $labels.job }} changed leaders {{ $value | humanize }} times in 30 minutes."
          runbook_url: docs/operations/runbooks.md#varvefrequentleaderchanges
      - alert: VarveSlowCommits
        expr: histogram_quantile(0.99, sum by (job, le) (rate(varve_raft_commit_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Replicating writes in Varve is slow."
          description: "The 99th percentile of the commit latency of {{ $labels.job }} is {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks.md#varveslowcommits
      - alert: VarveDiskStalled
        expr: varve_wal_pending_write_seconds > 5
        labels: {severity: critical}
        annotations:
          summary: "An ingester's disk is not responding."
          description: "A WAL write on {{ $labels.instance }} has been waiting for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks.md#varvediskstalled
      - alert: VarveDiskSlow
        expr: varve_wal_disk_slow == 1
        labels: {severity: warning}
        annotations:
          summary: "An ingester's disk is slow."
          description: "WAL writes on {{ $labels.instance }} repeatedly take 400 ms or more."
          runbook_url: docs/operations/runbooks.md#varvediskslow
      - alert: VarveOutOfDiskSpace
        expr: varve_ingester_disk_full == 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "An ingester refuses writes because its disk is full."
          description: "{{ $labels.instance }} has no space for new samples."
          runbook_url: docs/operations/runbooks.md#varveoutofdiskspace
      - alert: VarveReplicaDamaged
        expr: varve_ingester_failed_replicas > 0 or increase(varve_ingester_replicas_quarantined_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "An ingester has damaged files."
          description: "{{ $labels.instance }} has replicas that are damaged, cannot be opened or sealed, or were quarantined in the last hour."
          runbook_url: docs/operations/runbooks.md#varvereplicadamaged
      - alert: VarveNodeCannotReachBucket
        expr: varve_cluster_bucket_isolated == 1
        labels: {severity: warning}
        annotations:
          summary: "One Varve process cannot reach the bucket."
          description: "{{ $labels.instance }} cannot reach the bucket, but other processes can."
          runbook_url: docs/operations/runbooks.md#varvenodecannotreachbucket
      - alert: VarveLinkBroken
        expr: varve_cluster_broken_links > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "A Varve process cannot connect to another process."
          description: "{{ $labels.instance }} cannot connect directly to {{ $value }} of the running processes."
          runbook_url: docs/operations/runbooks.md#varvelinkbroken
      - alert: VarveNodeIsolated
        expr: varve_cluster_isolated == 1
        labels: {severity: warning}
        annotations:
          summary: "A Varve process is cut off from its cluster."
          description: "{{ $labels.instance }} cannot reach the other processes."
          runbook_url: docs/operations/runbooks.md#varvenodeisolated
      - alert: VarveClockSkew
        expr: abs(varve_cluster_clock_offset_seconds) >= 10
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "The clock of a Varve process is wrong."
          description: "The clock of {{ $labels.instance }} differs from the other processes' clocks by {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks.md#varveclockskew
      - alert: VarveBucketUnavailable
        expr: min by (job) (varve_bucket_up) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Varve cannot access its object storage bucket."
          description: "Bucket requests from {{ $labels.job }} are failing. Queries that need blocks may fail, and ingester disks are filling up."
          runbook_url: docs/operations/runbooks.md#varvebucketunavailable
      - alert: VarveBucketUnsuitable
        expr: min by (job) (varve_bucket_suitable) == 0
        labels: {severity: critical}
        annotations:
          summary: "The object store has lost a feature that Varve relies on."
          description: "{{ $labels.job }} has suspended commits and deletions. Ingester disks are filling up."
          runbook_url: docs/operations/runbooks.md#varvebucketunsuitable
      - alert: VarveDiskAlmostFull
        expr: varve_ingester_disk_used_ratio > 0.85
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "An ingester's disk is almost full."
          description: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full. By default, the ingester refuses writes at 95%."
          runbook_url: docs/operations/runbooks.md#varvediskalmostfull
      - alert: VarveNotShipping
        expr: sum by (job, instance) (increase(varve_ingester_ship_failures_total[30m])) > 0 and on (job, instance) sum by (job, instance) (varve_ingester_unshipped_cuts) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "An ingester cannot ship blocks to the bucket."
          description: "{{ $labels.instance }} has been failing to ship blocks for an hour. The samples remain on its local disk."
          runbook_url: docs/operations/runbooks.md#varvenotshipping
      - alert: VarveWritesFailing
        expr: sum by (job) (rate(varve_distributor_requests_total{outcome!~"written|refused"}[5m])) / sum by (job) (rate(varve_distributor_requests_total[5m])) > 0.05
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Write requests to Varve are failing."
          description: "{{ $value | humanizePercentage }} of write requests to {{ $labels.job }} are failing. Senders retry requests that fail with a 5xx status."
          runbook_url: docs/operations/runbooks.md#varvewritesfailing
      - alert: VarveSamplesRefused
        expr: sum by (job, reason) (rate(varve_distributor_refused_total{reason!="duplicate_timestamp"}[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Varve is permanently refusing samples."
          description: "{{ $labels.job }} is refusing samples with the reason {{ $labels.reason }}. Senders do not retry these samples."
          runbook_url: docs/operations/runbooks.md#varvesamplesrefused
      - alert: VarveReferenceCacheFull
        expr: sum by (job, instance) (rate(varve_distributor_reference_lookups_total{result="miss"}[10m])) / sum by (job, instance) (rate(varve_distributor_reference_lookups_total[10m])) > 0.1 and sum by (job, instance) (rate(varve_distributor_reference_cache_rejections_total[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "A distributor's reference cache is too small for the active series."
          description: "{{ $value | humanizePercentage }} of the series lookups on {{ $labels.instance }} miss the full reference cache. Writes need more CPU, network traffic and WAL space."
          runbook_url: docs/operations/runbooks.md#varvereferencecachefull
      - alert: VarveCardinalitySpike
        expr: max by (job, tenant, sender_cluster, sender_prometheus) (varve_sender_series_growth) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A sender's series count is growing rapidly."
          description: "Prometheus {{ $labels.sender_prometheus }} in cluster {{ $labels.sender_cluster }} has {{ $value | humanize }} more series than an hour ago."
          runbook_url: docs/operations/runbooks.md#varvecardinalityspike
      - alert: VarveSeriesMemoryHigh
        expr: varve_ingester_series_memory_bytes / varve_ingester_series_memory_threshold_bytes > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "An ingester has little memory for new series."
          description: "The series on {{ $labels.instance }} use {{ $value | humanizePercentage }} of the memory from which new series are refused."
          runbook_url: docs/operations/runbooks.md#varveseriesmemoryhigh
      - alert: VarveSeriesMemoryFull
        expr: sum by (job) (rate(varve_distributor_refused_total{reason="memory_limit"}[5m])) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Varve is refusing new series for lack of memory."
          description: "{{ $labels.job }} is refusing the new series of the tenants that have grown. Run `varve cluster status` to see the tenants."
          runbook_url: docs/operations/runbooks.md#varveseriesmemoryfull
      - alert: VarveTenantNearLimit
        expr: max by (job, tenant, limit) (varve_tenant_limit_utilization_ratio) > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A tenant is close to one of its limits."
          description: "Tenant {{ $labels.tenant }} uses {{ $value | humanizePercentage }} of its {{ $labels.limit }}."
          runbook_url: docs/operations/runbooks.md#varvetenantnearlimit
      - alert: VarveSeriesLimitReached
        expr: sum by (job, tenant, reason, group) (rate(varve_distributor_series_limit_refused_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A series limit is refusing new series."
          description: "New series of tenant {{ $labels.tenant }} are refused with the reason {{ $labels.reason }}. {{ $labels.group }}"
          runbook_url: docs/operations/runbooks.md#varveserieslimitreached
      - alert: VarveWritesDenied
        # The counter of a user appears with its first denial.
        expr: sum by (job, user) ((varve_auth_denied_writes_total{user!=""} unless varve_auth_denied_writes_total offset 2m) or increase(varve_auth_denied_writes_total{user!=""}[2m])) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The writes of a known user are denied, and their samples are lost."
          description: "Write requests of user {{ $labels.user }} fail with status 401 or 403."
          runbook_url: docs/operations/runbooks.md#varvewritesdenied
      - alert: VarveTenantLimitReached
        expr: sum by (job) (increase(varve_tenants_refused_requests_total[10m])) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Varve is refusing new tenants."
          description: "{{ $labels.job }} has reached tenants.max_tenants. Run `varve cluster status` to see a refused tenant."
          runbook_url: docs/operations/runbooks.md#varvetenantlimitreached
      - alert: VarveQueriesFailing
        expr: sum by (job) (rate(varve_querier_queries_total{outcome=~"unavailable|timeout|corrupt|internal"}[5m])) / sum by (job) (rate(varve_querier_queries_total[5m])) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Queries to Varve are failing."
          description: "{{ $value | humanizePercentage }} of queries to {{ $labels.job }} are failing with server errors or timeouts."
          runbook_url: docs/operations/runbooks.md#varvequeriesfailing
      - alert: VarveFederatedClusterUnreachable
        expr: min by (job, url) (varve_federation_cluster_up) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Varve cannot reach a federated cluster."
          description: "{{ $labels.url }} is failing the health checks of {{ $labels.job }}. Queries and rules that read this cluster fail or omit its series."
          runbook_url: docs/operations/runbooks.md#varvefederatedclusterunreachable
      - alert: VarveRulesFailing
        expr: sum by (job) (rate(varve_ruler_evaluations_total{outcome!="ok"}[10m])) > 0 or sum by (job) (rate(varve_ruler_missed_evaluations_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Rule evaluations are failing or late."
          description: "{{ $labels.job }} is failing to evaluate some rules, or is missing their scheduled evaluations."
          runbook_url: docs/operations/runbooks.md#varverulesfailing
      - alert: VarveAlertLimitReached
        expr: sum by (job) (varve_ruler_limited_rules) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Alerting rules cannot create new alerts."
          description: "{{ $value }} rules of {{ $labels.job }} have reached a limit on alerts. Run `varve cluster status` to see the tenants and rules."
          runbook_url: docs/operations/runbooks.md#varvealertlimitreached
      - alert: VarveMetricRecordedTwice
        expr: max by (job) (varve_ruler_duplicate_metrics) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "A sender and a Varve rule record the same metric."
          description: "Queries to {{ $labels.job }} count some recorded metrics twice. Run `varve cluster status` to see the tenants and metrics."
          runbook_url: docs/operations/runbooks.md#varvemetricrecordedtwice
      - alert: VarveRulesBehind
        expr: max by (job) (varve_ruler_max_delay_seconds) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Rules are behind their schedule."
          description: "A rule of {{ $labels.job }} is {{ $value | humanizeDuration }} behind, so its alerts fire late. Run `varve cluster status` to see the cause."
          runbook_url: docs/operations/runbooks.md#varverulesbehind
      - alert: VarveRulesNotLoaded
        expr: max by (job) (varve_ruler_failed_rule_files + varve_ruler_kubernetes_invalid_objects + varve_ruler_kubernetes_failed_listings) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Varve cannot load some rules."
          description: "{{ $labels.job }} cannot load some rule files or PrometheusRule objects. Run `varve cluster status` to see the errors."
          runbook_url: docs/operations/runbooks.md#varverulesnotloaded
      - alert: VarveAlertsNotSent
        expr: sum by (job, alertmanager) (rate(varve_ruler_alerts_dropped_total[5m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Varve cannot send alerts to an Alertmanager."
          description: "{{ $labels.job }} is failing to send alerts to {{ $labels.alertmanager }}."
          runbook_url: docs/operations/runbooks.md#varvealertsnotsent
      - alert: VarveBlocksQuarantined
        expr: max by (job) (varve_catalog_unacknowledged_blocks) > 0
        labels: {severity: warning}
        annotations:
          summary: "Varve has quarantined unreadable blocks."
          description: "{{ $labels.job }} has quarantined blocks. Queries that need these blocks fail."
          runbook_url: docs/operations/runbooks.md#varveblocksquarantined
      - alert: VarveBlocksStranded
        expr: max by (job) (varve_compactor_stranded_blocks) > 0
        labels: {severity: warning}
        annotations:
          summary: "The bucket has shipped blocks that no catalog lists."
          description: "{{ $labels.job }} has {{ $value }} blocks whose samples queries do not return."
          runbook_url: docs/operations/runbooks.md#varveblocksstranded
      - alert: VarveCompactionJobsFailing
        expr: varve_compactor_failed_jobs > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A compactor cannot complete some of its jobs."
          description: "{{ $value }} compaction jobs failed in the last run of {{ $labels.instance }}."
          runbook_url: docs/operations/runbooks.md#varvecompactionjobsfailing
      - alert: VarveCommitsLost
        expr: sum by (job) (increase(varve_ingester_lost_commits_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: "The bucket has lost catalog commits."
          description: "{{ $labels.job }} found shipped blocks missing from a catalog in the last hour, and shipped them again."
          runbook_url: docs/operations/runbooks.md#varvecommitslost
      - alert: VarveBackgroundTaskStalled
        expr: varve_background_task_age_seconds and varve_background_task_stalled == 1
        labels: {severity: warning}
        annotations:
          summary: "A background task has stopped making progress."
          description: "The {{ $labels.task }} task of {{ $labels.instance }} has not completed a round for {{ $value | humanizeDuration }}."
          runbook_url: docs/operations/runbooks.md#varvebackgroundtaskstalled
      - alert: VarveClockAheadOfBucket
        expr: varve_compactor_bucket_clock_offset_seconds > 600
        labels: {severity: warning}
        annotations:
          summary: "A compactor's clock is ahead of the bucket's clock."
          description: "The clock of {{ $labels.instance }} is {{ $value | humanizeDuration }} ahead, so its compactor has paused."
          runbook_url: docs/operations/runbooks.md#varveclockaheadofbucket
      - alert: VarveRetentionShortened
        expr: max by (job) (varve_compactor_pending_retention_timestamp_seconds) > 0
        labels: {severity: warning}
        annotations:
          summary: "A shorter retention is about to remove data."
          description: "The compactors of {{ $labels.job }} apply a shorter retention at {{ $value | humanizeTimestamp }}."
          runbook_url: docs/operations/runbooks.md#varveretentionshortened
      - alert: VarveRetentionDisagreement
        expr: max by (job) (varve_compactor_retention_disagreement) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Compactors have different retention settings."
          description: "The compactors of {{ $labels.job }} apply the longest of their retention periods."
          runbook_url: docs/operations/runbooks.md#varveretentiondisagreement
      - alert: VarvePushedMetricsUnreadable
        expr: max by (job) (varve_pushgateway_unreadable_objects) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Stored metrics of batch jobs cannot be read."
          description: "{{ $labels.job }} cannot read {{ $value }} objects with pushed metrics, so these metrics are missing."
          runbook_url: docs/operations/runbooks.md#varvepushedmetricsunreadable
      # This alert needs kube-state-metrics. The chart sets the selectors and the maximum age, and
      # makes the alert also fire if the metrics are missing.
      - alert: VarveBackupTooOld
        expr: |
          time() - (
            max by (namespace, cronjob) (kube_cronjob_status_last_successful_time{cronjob=~".*varve.*-backup"})
            or max by (namespace, cronjob) (kube_cronjob_created{cronjob=~".*varve.*-backup"})
          ) > 13 * 3600
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Varve has no recent backup."
          description: "The CronJob {{ $labels.namespace }}/{{ $labels.cronjob }} has not succeeded recently, or kube-state-metrics does not report it."
          runbook_url: docs/operations/runbooks.md#varvebackuptooold
