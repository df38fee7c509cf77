prometheus:
  prometheusSpec:
    # That of install.sh.
    version: v3.16.0
    # So that tests need not wait.
    scrapeInterval: 5s
    evaluationInterval: 5s
    securityContext:
      runAsNonRoot: true
      runAsUser: 1000
      runAsGroup: 2000
      fsGroup: 2000
      seccompProfile: {type: RuntimeDefault}
