# TLS and token authentication (docs/operations/security.md). Apply this file after varve.yaml. It
# requires two Secrets:
#
#   varve-tls      tls.crt, tls.key and ca.crt, as created by cert-manager. Use a dedicated issuer.
#                  The certificate must allow server and client authentication, and must include
#                  the names varve.monitoring.svc and localhost.
#   varve-logins   the tokens operator, scraper, sender and grafana (openssl rand -hex 16), and
#                  the file web.yml:
#
#     tls_server_config:
#       cert_file: /etc/varve-secrets/varve-tls/tls.crt
#       key_file: /etc/varve-secrets/varve-tls/tls.key
#
#   helm upgrade --install varve charts/varve -n monitoring \
#     -f charts/varve/examples/varve.yaml -f charts/varve/examples/varve-logins.yaml

access:
  secrets: [varve-logins, varve-tls]
  https: true

config:
  server:
    web_config_file: /etc/varve-secrets/varve-logins/web.yml
  auth:
    inline:
      users:
        - {name: operator, token_file: /etc/varve-secrets/varve-logins/operator, tenants: ['*'], allow: [read, write, admin]}
        - {name: scraper, token_file: /etc/varve-secrets/varve-logins/scraper, tenants: ['*'], allow: [read]}
        - {name: sender, token_file: /etc/varve-secrets/varve-logins/sender, tenants: ['*'], allow: [write]}
        - {name: grafana, token_file: /etc/varve-secrets/varve-logins/grafana, tenants: ['*'], allow: [read]}
  # Mutual TLS between pods. To enable it in an existing cluster, stop all pods first.
  rpc:
    tls:
      ca_file: /etc/varve-secrets/varve-tls/ca.crt
      cert_file: /etc/varve-secrets/varve-tls/tls.crt
      key_file: /etc/varve-secrets/varve-tls/tls.key
      server_name: varve.monitoring.svc

# These variables let you run `kubectl exec varve-0 -- varve cluster status`.
env:
  - {name: VARVE_URL, value: "https://localhost:9009"}
  - {name: VARVE_CA_FILE, value: /etc/varve-secrets/varve-tls/ca.crt}
  - {name: VARVE_TOKEN, valueFrom: {secretKeyRef: {name: varve-logins, key: operator}}}

serviceMonitor:
  endpoint:
    authorization: {credentials: {name: varve-logins, key: scraper}}
    tlsConfig:
      ca: {secret: {name: varve-tls, key: ca.crt}}
      # Prometheus connects to pod IP addresses, which are not in the certificate.
      serverName: varve.monitoring.svc

grafana:
  # The chart's data sources have no token. Provision your own, with the token from a Secret.
  datasources: false
