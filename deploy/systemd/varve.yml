# An example configuration for one server. docs/reference/configuration.md lists all settings.
data_dir: /var/lib/varve

server:
  # Configure authentication before you listen on other interfaces (docs/operations/security.md).
  http_listen: 127.0.0.1:9009
  # Remove this setting on the nodes of a cluster.
  grpc_listen: 127.0.0.1:9095

# Without a bucket, blocks are stored in the data directory. Choose the bucket before the first start.
# bucket:
#   url: s3://metrics/varve

limits:
  inline:
    defaults:
      # How long samples are kept, such as 1y. 0 keeps them forever.
      retention: 0

# ruler:
#   rule_files: [/etc/varve/rules/*.yml]
