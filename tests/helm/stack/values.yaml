prometheus:
  prometheusSpec:
    # Must match the version that install.sh builds.
    version: v3.17.0
    # Short intervals keep the tests fast.
    scrapeInterval: 5s
    evaluationInterval: 5s
    securityContext:
      runAsNonRoot: true
      runAsUser: 1000
      runAsGroup: 2000
      fsGroup: 2000
      seccompProfile: {type: RuntimeDefault}
