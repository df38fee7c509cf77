# Every key that existed before the settings were renamed, with its default, in the form that
# `varve config check` printed. This file must keep loading. Do not update the keys.
roles: [distributor, ingester, querier, store-gateway, compactor, ruler]
data_dir: varve-data
server:
  http_listen: null
  grpc_listen: null
  advertise: ""
  web_config_file: null
  max_write_body: 64MiB
  tenant_from_basic_auth: false
  path_prefix: ""
  admin_api: false
  max_connection_age: 5m
  shutdown_timeout: 1m
auth:
  file: null
  inline:
    users: []
    jwt: null
log:
  filter: info,foyer=warn,foyer_storage=warn
  format: text
bucket:
  url: ""
  client:
    options: {}
    timeout_seconds: 30
    max_retries: 6
    retry_pause_ms: 100
    retry_max_pause_ms: 5000
    part_bytes: 16777216
catalog:
  fresh_ms: 1000
  pin_ms: 900000
  grace_ms: 3600000
  orphan_ms: 86400000
  commit_ms: 120000
  cut_memory_ms: 2592000000
  leaf_cache_bytes: 67108864
cluster:
  partitions: 256
  replication: 0
  zone: ""
rpc:
  connect_timeout: 2s
  keepalive: 10s
  tls:
    ca_file: ""
    cert_file: ""
    key_file: ""
    server_name: ""
limits:
  file: null
  inline:
    defaults:
      ingestion_rate: 0
      ingestion_rate_drops: false
      ingestion_burst: 0
      max_series: 0
      max_label_names_per_series: 0
      max_label_name_length: 0
      max_label_value_length: 0
      max_metadata_length: 2048
      max_native_histogram_buckets: 0
      max_request_bytes: 64MiB
      max_decompressed_bytes: 128MiB
      out_of_order_window: 2h
      ha_replica_labels: [prometheus_replica, __replica__]
      write_relabel_configs: []
      otlp:
        translation_strategy: UnderscoreEscapingWithSuffixes
        promote_resource_attributes: []
        promote_all_resource_attributes: false
        ignore_resource_attributes: []
        keep_identifying_resource_attributes: false
        convert_histograms_to_nhcb: false
        promote_scope_metadata: false
        label_name_underscore_sanitization: true
        label_name_preserve_multiple_underscores: true
      creation_grace_period: 10m
      retention: 0
      raw_retention: 0
      rollup_5m_retention: 0
      rollup_1h_retention: 0
      rollups_after: 0
      rollups_5m_min_samples: 15
      retention_rules: []
      query_max_series: 0
      query_max_samples_read: 0
      query_max_duration: 0
      partitions: 0
    tenants: {}
distributor:
  request_timeout: 10s
  retry_backoff: 50ms
  retry_after: 5s
  reference_cache: 256MiB
  max_concurrent: 64
  inflight: 512MiB
ingester:
  seal_interval: 10m
  seal_memory: 512MiB
  ship_check_interval: 10s
  cut_delay: 10m
  cut_spread: 20m
  late_cut_interval: 2h
  hold: 5m
  build_concurrency: 2
  upload_concurrency: 8
  select_concurrency: 128
  ship_max_backoff: 1m
  ship_on_shutdown: false
  disk_high_water: 0.95
  log_segment: 64MiB
  log_queue: 64MiB
  append_room: 256MiB
  election_timeout: 500ms
  retained_log: 512MiB
querier:
  lookback_delta: 5m
  default_evaluation_interval: 1m
  timeout: 2m
  max_concurrent: 20
  max_outstanding_per_tenant: 100
  max_samples: 50000000
  threads: 0
  answer_cache: 128MiB
  features: []
  remote_read_max_samples: 50000000
  remote_read_frame: 1MiB
  query_log_file: null
  reads:
    max_memory: 2GiB
    max_memory_per_tenant: 2GiB
    max_memory_per_query: 1GiB
    call_timeout: 1m
    refresh_ahead: 1m30s
    batch_samples: 65536
federation:
  label: ""
  value: ""
  strategy: strict
  replica_labels: [prometheus_replica, __replica__]
  clusters: []
  store_api:
    listen: null
    tls_server_config:
      cert_file: ""
      key_file: ""
      client_auth_type: NoClientCert
      client_ca_file: ""
      min_version: TLS12
      max_version: null
    tenants: {default-tenant: anonymous}
store_gateway:
  cache:
    memory_bytes: 268435456
    disk_dir: null
    disk_bytes: 0
    page_bytes: 65536
    fetch_bytes: 4194304
  reader_memory: 256MiB
  blocks_in_flight: 8
compactor:
  interval: 15m
  concurrency: 4
  compactions: 1
  compaction_delay: 1h
  erase_delay: 6h
  max_block_size: 4GiB
  max_bucket_size: 0
ruler:
  rule_files: []
  evaluation_interval: 1m
  query_offset: 1m
  external_labels: {}
  external_url: ""
  alerting:
    alert_relabel_configs: []
    alertmanagers: []
  resend_delay: 1m
  catch_up: 1h
  silent_after: 5m
  flood_series: 100000
  push_ttl: 0
  concurrency: 8
