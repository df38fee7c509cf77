# A trial stack: Prometheus scrapes node_exporter and writes to Varve, which stores its blocks in
# an S3 server. Grafana queries Varve. See docs/get-started/compose.md.
#
# Varve and the S3 server have no authentication, so ports are published only on 127.0.0.1.
name: varve

services:
  varve:
    build:
      context: ../..
      dockerfile: Containerfile
    hostname: varve
    # Requests from the host do not arrive on the container's loopback address.
    command: [run, "--http-listen=:9009", --remote-admin, "--bucket-url=s3://metrics/varve"]
    environment:
      AWS_ENDPOINT_URL: http://s3:8333
      AWS_REGION: us-east-1
      AWS_SKIP_SIGNATURE: "true"
    ports: ["127.0.0.1:9009:9009"]
    volumes: ["varve:/data"]
    depends_on:
      create-bucket: {condition: service_completed_successfully}
    stop_grace_period: 90s
    restart: unless-stopped

  s3:
    # Varve needs atomic conditional writes, which SeaweedFS 4.09 and several other servers lack.
    image: docker.io/chrislusf/seaweedfs:4.18
    command:
      - server
      - -dir=/data
      - -ip=s3
      - -s3
      - -s3.iam=false
      - -master.telemetry=false
      - -master.volumePreallocate=false
      - -master.volumeSizeLimitMB=256
      - -volume.max=100
    volumes: ["s3:/data"]
    restart: unless-stopped

  create-bucket:
    image: docker.io/curlimages/curl:8.11.1
    # Without --fail, the response for an existing bucket is not an error.
    command: >-
      --silent --show-error --max-time 10 --retry 60 --retry-delay 2 --retry-all-errors
      --output /dev/null --request PUT http://s3:8333/metrics
    depends_on: [s3]

  prometheus:
    image: quay.io/prometheus/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro,z
      - ../../charts/varve/alerts.yaml:/etc/prometheus/alerts.yaml:ro,z
      - prometheus:/prometheus
    depends_on: [varve]
    restart: unless-stopped

  node-exporter:
    image: quay.io/prometheus/node-exporter:v1.9.1
    restart: unless-stopped

  grafana:
    image: docker.io/grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ../../charts/varve/datasources.yaml:/etc/grafana/provisioning/datasources/varve.yaml:ro,z
      - ./grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/varve.yaml:ro,z
      - ../../charts/varve/dashboard.json:/etc/grafana/dashboards/varve.json:ro,z
      - grafana:/var/lib/grafana
    depends_on: [varve]
    restart: unless-stopped

volumes:
  grafana:
  prometheus:
  s3:
  varve:
