# Values for kube-prometheus-stack: a sidecar that repairs the gaps of each Prometheus server. Pass this
# file in addition to your other values. See docs/send-data/prometheus.md.

prometheus:
  prometheusSpec:
    containers:
      - name: varve-repair
        # Use the image from which you run Varve.
        image: varve:VERSION
        args:
          - tools
          - repair
          - --prometheus-config-file=/etc/prometheus/config_out/prometheus.env.yaml
          - --interval=1m
        volumeMounts:
          # The Operator writes the credentials of remoteWrite to these two volumes. If remoteWrite
          # names other files, mount their volumes too.
          - {name: config-out, mountPath: /etc/prometheus/config_out, readOnly: true}
          - {name: tls-assets, mountPath: /etc/prometheus/certs, readOnly: true}
        resources:
          requests: {cpu: 5m, memory: 32Mi}
          limits: {memory: 256Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
