# OpenAPI description of the HTTP API. Tests check it against the route table and the handlers,
# and docs/reference/http-api.md is generated from it (`make reference`).
openapi: 3.1.0
info:
  title: Varve
  description: >-
    The HTTP API of Prometheus 3.17, extended for ingestion and administration. A tenant header
    (X-Scope-OrgID, THANOS-TENANT or server.tenant_header) or the /tenant/{tenant} path prefix
    selects the tenant. All that are present must agree. If server.tenant_from_basic_auth is
    enabled, the basic auth user name is used when none is present. For queries and for the lists of
    series, labels, rules, alerts and senders, a header can list several tenants: a|b.
  version: "1"
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
  - url: /api/v1
  - url: /prometheus/api/v1
  - url: /tenant/{tenant}/api/v1
    variables: {tenant: {default: anonymous}}
tags:
  - name: Queries
    description: Evaluate PromQL and read samples.
  - name: Series and metadata
    description: List series, labels and metric metadata.
  - name: Ingestion
    description: Write samples and monitor the senders that write them.
  - name: Rules and alerts
    description: List rules and alerts, and manage rule groups through the Mimir-compatible ruler API.
  - name: Status
    description: Inspect the health, configuration and stored data of a process.
  - name: Administration
    description: Operate the cluster and manage stored data.
  - name: Prometheus compatibility
    description: Varve does not scrape targets or publish notifications. These routes exist for clients that expect them.
paths:
  /query:
    get:
      operationId: getQuery
      tags: [Queries]
      summary: "Evaluate an instant query."
      parameters:
        - $ref: '#/components/parameters/query'
        - $ref: '#/components/parameters/time'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/lookback_delta'
        - $ref: '#/components/parameters/max_source_resolution'
        - $ref: '#/components/parameters/partial_response'
        - $ref: '#/components/parameters/local_history'
        - $ref: '#/components/parameters/dedup'
        - $ref: '#/components/parameters/replica_labels'
        - $ref: '#/components/parameters/stats'
        - $ref: '#/components/parameters/explain'
        - $ref: '#/components/parameters/analyze'
        - $ref: '#/components/parameters/use_start_timestamps'
        - $ref: '#/components/parameters/cost'
        - $ref: '#/components/parameters/max_series'
        - $ref: '#/components/parameters/max_samples_read'
        - $ref: '#/components/parameters/max_query_duration'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQuery
      tags: [Queries]
      summary: "Evaluate an instant query."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
                "time": {type: string}
                "timeout": {type: string}
                "limit": {type: integer}
                "lookback_delta": {type: string}
                "max_source_resolution": {type: string}
                "partial_response": {type: boolean}
                "dedup": {type: boolean}
                "replicaLabels[]": {type: array, items: {type: string}}
                "stats": {type: string}
                "explain": {type: boolean}
                "analyze": {type: boolean}
                "cost": {type: boolean}
                "max_series": {type: integer}
                "max_samples_read": {type: integer}
                "max_query_duration": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /query_range:
    get:
      operationId: getQueryRange
      tags: [Queries]
      summary: "Evaluate a range query."
      parameters:
        - $ref: '#/components/parameters/query'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/step'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/lookback_delta'
        - $ref: '#/components/parameters/max_source_resolution'
        - $ref: '#/components/parameters/partial_response'
        - $ref: '#/components/parameters/local_history'
        - $ref: '#/components/parameters/dedup'
        - $ref: '#/components/parameters/replica_labels'
        - $ref: '#/components/parameters/stats'
        - $ref: '#/components/parameters/explain'
        - $ref: '#/components/parameters/analyze'
        - $ref: '#/components/parameters/use_start_timestamps'
        - $ref: '#/components/parameters/cost'
        - $ref: '#/components/parameters/max_series'
        - $ref: '#/components/parameters/max_samples_read'
        - $ref: '#/components/parameters/max_query_duration'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQueryRange
      tags: [Queries]
      summary: "Evaluate a range query."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
                "start": {type: string}
                "end": {type: string}
                "step": {type: string}
                "timeout": {type: string}
                "limit": {type: integer}
                "lookback_delta": {type: string}
                "max_source_resolution": {type: string}
                "partial_response": {type: boolean}
                "dedup": {type: boolean}
                "replicaLabels[]": {type: array, items: {type: string}}
                "stats": {type: string}
                "explain": {type: boolean}
                "analyze": {type: boolean}
                "cost": {type: boolean}
                "max_series": {type: integer}
                "max_samples_read": {type: integer}
                "max_query_duration": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /query_cost:
    get:
      operationId: getQueryCost
      tags: [Queries]
      summary: "Estimate the series and samples that an instant query reads. Requires the `query-cost` feature."
      parameters:
        - $ref: '#/components/parameters/query'
        - $ref: '#/components/parameters/time'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/lookback_delta'
        - $ref: '#/components/parameters/max_source_resolution'
        - $ref: '#/components/parameters/partial_response'
        - $ref: '#/components/parameters/local_history'
        - $ref: '#/components/parameters/dedup'
        - $ref: '#/components/parameters/replica_labels'
        - $ref: '#/components/parameters/stats'
        - $ref: '#/components/parameters/use_start_timestamps'
        - $ref: '#/components/parameters/cost'
        - $ref: '#/components/parameters/max_series'
        - $ref: '#/components/parameters/max_samples_read'
        - $ref: '#/components/parameters/max_query_duration'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQueryCost
      tags: [Queries]
      summary: "Estimate the series and samples that an instant query reads. Requires the `query-cost` feature."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
                "time": {type: string}
                "timeout": {type: string}
                "limit": {type: integer}
                "lookback_delta": {type: string}
                "max_source_resolution": {type: string}
                "partial_response": {type: boolean}
                "dedup": {type: boolean}
                "replicaLabels[]": {type: array, items: {type: string}}
                "stats": {type: string}
                "cost": {type: boolean}
                "max_series": {type: integer}
                "max_samples_read": {type: integer}
                "max_query_duration": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /query_range_cost:
    get:
      operationId: getQueryRangeCost
      tags: [Queries]
      summary: "Estimate the series and samples that a range query reads. Requires the `query-cost` feature."
      parameters:
        - $ref: '#/components/parameters/query'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/step'
        - $ref: '#/components/parameters/timeout'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/lookback_delta'
        - $ref: '#/components/parameters/max_source_resolution'
        - $ref: '#/components/parameters/partial_response'
        - $ref: '#/components/parameters/local_history'
        - $ref: '#/components/parameters/dedup'
        - $ref: '#/components/parameters/replica_labels'
        - $ref: '#/components/parameters/stats'
        - $ref: '#/components/parameters/use_start_timestamps'
        - $ref: '#/components/parameters/cost'
        - $ref: '#/components/parameters/max_series'
        - $ref: '#/components/parameters/max_samples_read'
        - $ref: '#/components/parameters/max_query_duration'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQueryRangeCost
      tags: [Queries]
      summary: "Estimate the series and samples that a range query reads. Requires the `query-cost` feature."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
                "start": {type: string}
                "end": {type: string}
                "step": {type: string}
                "timeout": {type: string}
                "limit": {type: integer}
                "lookback_delta": {type: string}
                "max_source_resolution": {type: string}
                "partial_response": {type: boolean}
                "dedup": {type: boolean}
                "replicaLabels[]": {type: array, items: {type: string}}
                "stats": {type: string}
                "cost": {type: boolean}
                "max_series": {type: integer}
                "max_samples_read": {type: integer}
                "max_query_duration": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /execute:
    post:
      operationId: postExecute
      tags: [Queries]
      summary: "Evaluate parts of another cluster's query on local series. This route is internal to federation between Varve clusters of the same version."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string, description: "Full text of the original query."}
                "parts": {type: string, description: "The subexpressions with their times and options, as JSON."}
                "language": {type: string, description: "Identifier of the caller's PromQL version and features. A mismatch returns 501."}
                "timeout": {type: string}
      responses:
        '200':
          description: "The results of the parts, in the encoding of the engine."
          content: {application/octet-stream: {}}
        default: {$ref: '#/components/responses/Error'}
  /query_exemplars:
    get:
      operationId: getQueryExemplars
      tags: [Queries]
      summary: "Return the exemplars of the series that an expression selects."
      parameters:
        - $ref: '#/components/parameters/query'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        '204': {description: The expression contains no selectors.}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postQueryExemplars
      tags: [Queries]
      summary: "Return the exemplars of the series that an expression selects."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
                "start": {type: string}
                "end": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        '204': {description: The expression contains no selectors.}
        default: {$ref: '#/components/responses/Error'}
  /format_query:
    get:
      operationId: getFormatQuery
      tags: [Queries]
      summary: "Pretty-print a PromQL expression."
      parameters:
        - $ref: '#/components/parameters/query'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postFormatQuery
      tags: [Queries]
      summary: "Pretty-print a PromQL expression."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /parse_query:
    get:
      operationId: getParseQuery
      tags: [Queries]
      summary: "Return the syntax tree of a PromQL expression."
      parameters:
        - $ref: '#/components/parameters/query'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postParseQuery
      tags: [Queries]
      summary: "Return the syntax tree of a PromQL expression."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "query": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /series:
    get:
      operationId: getSeries
      tags: [Series and metadata]
      summary: "List the label sets of matching series."
      parameters:
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/limit'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postSeries
      tags: [Series and metadata]
      summary: "List the label sets of matching series."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "match[]": {type: array, items: {type: string}}
                "start": {type: string}
                "end": {type: string}
                "limit": {type: integer}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /labels:
    get:
      operationId: getLabels
      tags: [Series and metadata]
      summary: "List label names."
      parameters:
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/limit'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postLabels
      tags: [Series and metadata]
      summary: "List label names."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "match[]": {type: array, items: {type: string}}
                "start": {type: string}
                "end": {type: string}
                "limit": {type: integer}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /label/{name}/values:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: "Label name. Names with the `U__` prefix are unescaped."}
    get:
      operationId: getLabelNameValues
      tags: [Series and metadata]
      summary: "List the values of a label."
      parameters:
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/limit'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /metadata:
    get:
      operationId: getMetadata
      tags: [Series and metadata]
      summary: "List the type, help text and unit of metric families."
      parameters:
        - $ref: '#/components/parameters/metric'
        - $ref: '#/components/parameters/limit'
        - $ref: '#/components/parameters/limit_per_metric'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /cardinality/label_names:
    get:
      operationId: getCardinalityLabelNames
      tags: [Series and metadata]
      summary: "Count the distinct values of each label of the series in memory."
      description: >-
        Compatible with Mimir. Labels are sorted by descending `label_values_count`, then by name.
      parameters:
        - $ref: '#/components/parameters/selector'
        - $ref: '#/components/parameters/count_method'
        - name: limit
          in: query
          description: "Maximum number of entries in each `cardinality` list, from 0 to 500. The default is 20."
          schema: {type: integer, minimum: 0, maximum: 500, default: 20}
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postCardinalityLabelNames
      tags: [Series and metadata]
      summary: "Count the distinct values of each label of the series in memory."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "selector": {type: string}
                "count_method": {type: string}
                "limit": {type: integer}
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
  /cardinality/label_values:
    get:
      operationId: getCardinalityLabelValues
      tags: [Series and metadata]
      summary: "Count the series in memory for each value of the given labels."
      description: >-
        Compatible with Mimir. Labels and values are sorted by descending `series_count`, then by
        name. `series_count_total` counts all series that the user may read, regardless of `selector`.
      parameters:
        - $ref: '#/components/parameters/label_names'
        - $ref: '#/components/parameters/selector'
        - $ref: '#/components/parameters/count_method'
        - name: limit
          in: query
          description: "Maximum number of entries in each `cardinality` list, from 0 to 500. The default is 20."
          schema: {type: integer, minimum: 0, maximum: 500, default: 20}
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postCardinalityLabelValues
      tags: [Series and metadata]
      summary: "Count the series in memory for each value of the given labels."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "label_names[]": {type: array, items: {type: string}}
                "selector": {type: string}
                "count_method": {type: string}
                "limit": {type: integer}
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
  /cardinality/active_series:
    get:
      operationId: getCardinalityActiveSeries
      tags: [Series and metadata]
      summary: "List the series in memory that have a sample in the last 20 minutes."
      description: >-
        Compatible with Mimir. `selector` is required. The label sets are streamed in any order.
      parameters:
        - $ref: '#/components/parameters/selector'
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
    post:
      operationId: postCardinalityActiveSeries
      tags: [Series and metadata]
      summary: "List the series in memory that have a sample in the last 20 minutes."
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "selector": {type: string}
      responses:
        '200': {$ref: '#/components/responses/Cardinality'}
        '400': {$ref: '#/components/responses/Text'}
        default: {$ref: '#/components/responses/Error'}
  /read:
    post:
      operationId: postRead
      tags: [Queries]
      summary: "Read samples with the remote read protocol, as samples or streamed chunks."
      parameters:
        - $ref: '#/components/parameters/partial_response'
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
      responses:
        '200':
          description: All samples, or a stream of chunks.
          content:
            application/x-protobuf: {schema: {type: string, format: binary}}
            application/x-streamed-protobuf: {schema: {type: string, format: binary}}
        '400': {$ref: '#/components/responses/Text'}
        '422': {$ref: '#/components/responses/Text'}
        '503': {$ref: '#/components/responses/Text'}
  /write:
    post:
      operationId: postWrite
      tags: [Ingestion]
      summary: "Ingest samples with remote write 1.0 or 2.0."
      description: "The content encoding is `snappy` or `zstd`. Refused samples cause status 400, or 409 for vmagent's protocol. The content type of version 2.0 may have the parameter `mode`: `none`, `stateless` or `stateless-st`."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
      responses:
        '204': {description: All samples are durable.}
        '400': {$ref: '#/components/responses/Text'}
        '409': {$ref: '#/components/responses/Text'}
        '413': {$ref: '#/components/responses/Text'}
        '415': {$ref: '#/components/responses/Text'}
        '429': {$ref: '#/components/responses/Text'}
        '503': {$ref: '#/components/responses/Text'}
  /write/gaps:
    get:
      operationId: getWriteGaps
      tags: [Ingestion]
      summary: "List the gaps of one sender for `varve tools repair`."
      description: >-
        `gaps` has the start and end of each gap, and is complete up to `checkedMs`. Times are in
        milliseconds since the epoch. `checkedMs` is 0 if the sender has not been checked.
        `tenant` is the tenant of the request.
      parameters:
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/prometheus'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /write/repair:
    post:
      operationId: postWriteRepair
      tags: [Ingestion]
      summary: "Ingest the samples of a gap with remote write. Deleted samples are dropped, and the request does not count as the sender's progress."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
      responses:
        '204': {description: All samples are durable.}
        default: {$ref: '#/components/responses/Text'}
  /otlp/v1/metrics:
    servers: [{url: /api/v1}, {url: /}]
    post:
      operationId: postOtlp
      tags: [Ingestion]
      summary: "Ingest OpenTelemetry metrics with OTLP/HTTP."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
          application/json: {schema: {type: object}}
      responses:
        '200': {description: All data points are durable except those reported in the partial success field.}
        default: {description: A google.rpc.Status message.}
  /v1/metrics:
    servers: [{url: /}]
    post:
      operationId: postOtlpToBareAddress
      tags: [Ingestion]
      summary: "Ingest OpenTelemetry metrics with OTLP/HTTP, for exporters whose endpoint has no path."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
          application/json: {schema: {type: object}}
      responses:
        '200': {description: All data points are durable except those reported in the partial success field.}
        default: {description: A google.rpc.Status message.}
  /opentelemetry.proto.collector.metrics.v1.MetricsService/Export:
    servers: [{url: /}]
    post:
      operationId: postOtlpGrpc
      tags: [Ingestion]
      summary: "Ingest OpenTelemetry metrics with OTLP/gRPC."
      requestBody:
        content:
          application/grpc: {schema: {type: string, format: binary}}
      responses:
        '200': {description: A gRPC response. The grpc-status field reports the outcome.}
  /push:
    post:
      operationId: postPush
      tags: [Ingestion]
      summary: "Alias of `/api/v1/write`."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
      responses:
        '204': {description: All samples are durable.}
        '400': {$ref: '#/components/responses/Text'}
        '409': {$ref: '#/components/responses/Text'}
        '413': {$ref: '#/components/responses/Text'}
        '415': {$ref: '#/components/responses/Text'}
        '429': {$ref: '#/components/responses/Text'}
        '503': {$ref: '#/components/responses/Text'}
  /receive:
    post:
      operationId: postReceive
      tags: [Ingestion]
      summary: "Alias of `/api/v1/write`."
      requestBody:
        content:
          application/x-protobuf: {schema: {type: string, format: binary}}
      responses:
        '204': {description: All samples are durable.}
        '400': {$ref: '#/components/responses/Text'}
        '409': {$ref: '#/components/responses/Text'}
        '413': {$ref: '#/components/responses/Text'}
        '415': {$ref: '#/components/responses/Text'}
        '429': {$ref: '#/components/responses/Text'}
        '503': {$ref: '#/components/responses/Text'}
  /rules:
    get:
      operationId: getRules
      tags: [Rules and alerts]
      summary: "List rule groups with the outcome of their last evaluation."
      parameters:
        - $ref: '#/components/parameters/rule_name'
        - $ref: '#/components/parameters/rule_group'
        - $ref: '#/components/parameters/file'
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/type'
        - $ref: '#/components/parameters/exclude_alerts'
        - $ref: '#/components/parameters/group_limit'
        - $ref: '#/components/parameters/group_next_token'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /metrics/{*group}:
    servers: [{url: /}]
    parameters:
      - {name: group, in: path, required: true, schema: {type: string}, description: "`job/NAME`, optionally followed by more `/LABEL/VALUE` pairs."}
    put:
      operationId: putPushed
      tags: [Ingestion]
      summary: "Push the metrics of a batch job, replacing all metrics of its group."
      description: >-
        The Pushgateway API. The group is `job/NAME`, optionally followed by more `/LABEL/VALUE`
        pairs. Errors are plain text.
      responses:
        '200': {description: The metrics are durable.}
        default: {$ref: '#/components/responses/Text'}
    post:
      operationId: postPushed
      tags: [Ingestion]
      summary: "Push the metrics of a batch job, replacing only metrics with the same names."
      responses:
        '200': {description: The metrics are durable.}
        default: {$ref: '#/components/responses/Text'}
    delete:
      operationId: deletePushed
      tags: [Ingestion]
      summary: "Delete the group."
      responses:
        '202': {description: The group was deleted.}
        default: {$ref: '#/components/responses/Text'}
  /senders:
    get:
      operationId: getSenders
      tags: [Ingestion]
      summary: "List senders by external labels, with their latest sample, ingestion rate and refused samples."
      description: >-
        `rateHistory` has the samples per second for each minute of up to one hour, and ends with
        the current minute.
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /senders/progress:
    get:
      operationId: getSendersProgress
      tags: [Ingestion]
      summary: "Show how far each sender has delivered its series. The rules of federating Varve clusters use this route."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/senders/forget:
    post:
      operationId: postSendersForget
      tags: [Administration]
      summary: "Stop tracking a decommissioned sender."
      parameters:
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/prometheus'
        - $ref: '#/components/parameters/replica'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/senders/dismiss_gaps:
    post:
      operationId: postSendersDismissGaps
      tags: [Administration]
      summary: "Stop reporting the gaps of a sender that overlap a time range."
      parameters:
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/prometheus'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/rules/backfill:
    post:
      operationId: postRulesBackfill
      tags: [Administration]
      summary: "Evaluate the loaded rules, or the rules in the body, over a past time range and store the results."
      parameters:
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/rule_group'
        - $ref: '#/components/parameters/for_each'
        - $ref: '#/components/parameters/replace'
        - $ref: '#/components/parameters/progress'
      requestBody:
        content:
          application/yaml: {schema: {type: string}}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /config/v1/rules:
    servers: [{url: /}]
    get:
      operationId: getUploadedRules
      tags: [Rules and alerts]
      summary: "Return all uploaded rule groups by namespace, as YAML."
      responses:
        '200': {description: Rule groups as YAML.}
        '404': {$ref: '#/components/responses/Text'}
  /config/v1/rules/{namespace}:
    servers: [{url: /}]
    parameters:
      - {name: namespace, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUploadedNamespace
      tags: [Rules and alerts]
      summary: "Return the uploaded rule groups of a namespace, as YAML."
      responses:
        '200': {description: Rule groups as YAML.}
        '404': {$ref: '#/components/responses/Text'}
    post:
      operationId: postUploadedGroup
      tags: [Rules and alerts]
      summary: "Create a rule group from a YAML body, or replace the group with the same name."
      requestBody:
        content:
          application/yaml: {schema: {type: string}}
      responses:
        '202': {description: The group is stored and in effect.}
        default: {$ref: '#/components/responses/Error'}
    delete:
      operationId: deleteUploadedNamespace
      tags: [Rules and alerts]
      summary: "Delete all rule groups of a namespace."
      responses:
        '202': {description: The groups were deleted.}
        default: {$ref: '#/components/responses/Error'}
  /config/v1/rules/{namespace}/{group}:
    servers: [{url: /}]
    parameters:
      - {name: namespace, in: path, required: true, schema: {type: string}}
      - {name: group, in: path, required: true, schema: {type: string}}
    get:
      operationId: getUploadedGroup
      tags: [Rules and alerts]
      summary: "Return one rule group as YAML."
      responses:
        '200': {description: Rule groups as YAML.}
        '404': {$ref: '#/components/responses/Text'}
    delete:
      operationId: deleteUploadedGroup
      tags: [Rules and alerts]
      summary: "Delete a rule group."
      responses:
        '202': {description: The group was deleted.}
        default: {$ref: '#/components/responses/Error'}
  /alerts:
    get:
      operationId: getAlerts
      tags: [Rules and alerts]
      summary: "List pending and firing alerts."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /alertmanagers:
    get:
      operationId: getAlertmanagers
      tags: [Rules and alerts]
      summary: "List the Alertmanagers that receive the tenant's alerts."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /targets:
    get:
      operationId: getTargets
      tags: [Prometheus compatibility]
      summary: "Return an empty list of scrape targets."
      parameters:
        - $ref: '#/components/parameters/state'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /targets/metadata:
    get:
      operationId: getTargetsMetadata
      tags: [Prometheus compatibility]
      summary: "Return an empty list of target metadata."
      parameters:
        - $ref: '#/components/parameters/match_target'
        - $ref: '#/components/parameters/metric'
        - $ref: '#/components/parameters/limit'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /targets/relabel_steps:
    get:
      operationId: getTargetsRelabelSteps
      tags: [Prometheus compatibility]
      summary: "Return an error, because there are no scrape pools."
      parameters:
        - $ref: '#/components/parameters/scrapePool'
        - $ref: '#/components/parameters/labels'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /scrape_pools:
    get:
      operationId: getScrapePools
      tags: [Prometheus compatibility]
      summary: "Return an empty list of scrape pools."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /scrape_pools/config:
    get:
      operationId: getScrapePoolsConfig
      tags: [Prometheus compatibility]
      summary: "Return an error, because there are no scrape pools."
      parameters:
        - $ref: '#/components/parameters/scrapePool'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /notifications:
    get:
      operationId: getNotifications
      tags: [Prometheus compatibility]
      summary: "Return an empty list of notifications."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /notifications/live:
    get:
      operationId: getNotificationsLive
      tags: [Prometheus compatibility]
      summary: "Return 204, because there are no notifications."
      responses:
        '204': {description: There are no notifications.}
  /features:
    get:
      operationId: getFeatures
      tags: [Status]
      summary: "List the enabled and disabled features."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/buildinfo:
    get:
      operationId: getStatusBuildinfo
      tags: [Status]
      summary: "Return the Varve version and the version of the Prometheus API that it implements."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/runtimeinfo:
    get:
      operationId: getStatusRuntimeinfo
      tags: [Status]
      summary: "Return runtime information about this process."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/config:
    get:
      operationId: getStatusConfig
      tags: [Status]
      summary: "Return the effective configuration as a YAML string in the JSON envelope, with secrets masked."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/flags:
    get:
      operationId: getStatusFlags
      tags: [Status]
      summary: "Return the tenant's effective settings under the names of the equivalent Prometheus flags."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/memory:
    get:
      operationId: getStatusMemory
      tags: [Status]
      summary: "Return the memory usage of this process by component."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/self_metrics:
    get:
      operationId: getStatusSelfMetrics
      tags: [Status]
      summary: "Return the metrics of this process in the protobuf JSON encoding of `io.prometheus.client.MetricFamily`."
      parameters:
        - $ref: '#/components/parameters/metric_name_pattern'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/tsdb:
    get:
      operationId: getStatusTsdb
      tags: [Status]
      summary: "Return cardinality statistics for recent series."
      description: >-
        All values are exact for a tenant that writes to one partition, which is the default. With
        several partitions, `numLabelPairs` and `labelValueCountByLabelName` come from the partition
        with the highest count, because a value can occur in more than one partition. The other
        values are sums, to which each partition contributes its top 1,000 entries, or `limit`
        entries if that is larger.
      parameters:
        - name: limit
          in: query
          description: "Maximum number of entries in each list, from 1 to 10000."
          schema: {type: integer, minimum: 1, maximum: 10000, default: 10}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/tsdb/blocks:
    get:
      operationId: getStatusTsdbBlocks
      tags: [Status]
      summary: "List the tenant's blocks."
      description: >-
        In addition to Prometheus' fields, each block has `sizeBytes` and `resolutionMs`, which is 0
        for raw samples. A quarantined block also has `quarantineReason`.
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/usage:
    get:
      operationId: getStatusUsage
      tags: [Status]
      summary: "Return the series, samples, bytes and growth of stored data in a time range, grouped by metric name or another label."
      description: >-
        Series counts are exact, and a series that is in several blocks counts once. A series is
        counted if the range overlaps the interval between its first and last sample in any two-hour
        window. Sample counts are exact for whole windows and prorated for partial ones. Bytes are a
        share of the block files, or of the ingesters' data that has not been shipped. They cover
        raw samples, or rollups where raw samples have expired. `seriesBefore` is the series count
        in the comparison range. When grouping by metric name, `lastQueriedMs` is the last time a
        query on any querier selected the metric, and can be up to an hour too early. Queries
        before `queriesTrackedSinceMs` may be missing. That field is null if query times are not
        available. Federated clusters are not included.
      parameters:
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/offset'
        - $ref: '#/components/parameters/by'
        - name: "match[]"
          in: query
          description: "A single series selector. Defaults to all series."
          schema: {type: string}
        - name: limit
          in: query
          description: "Maximum number of label values, from 1 to 10000. The values with the most series are returned."
          schema: {type: integer, minimum: 1, maximum: 10000, default: 10}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/unused_metrics:
    get:
      operationId: getStatusUnusedMetrics
      tags: [Status]
      summary: "Return the usage of the metrics that no query or rule has read for a period."
      description: >-
        The response has the fields of `/api/v1/status/usage`, without `lastQueriedMs`. `total` and
        `count` cover the unused metrics, and `all` has the series and bytes of all selected
        metrics. Drop the metrics only if `complete` is true. Otherwise, `caveats` lists the reasons
        why Varve may have missed reads. `broadSelectors` has up to ten selectors without an exact
        metric name, with the number of `metrics` that each keeps off the list.
      parameters:
        - $ref: '#/components/parameters/period'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
        - $ref: '#/components/parameters/offset'
        - name: "match[]"
          in: query
          description: "A single selector for the series to count. Defaults to all series. A read of any series makes its metric used."
          schema: {type: string}
        - name: limit
          in: query
          description: "Maximum number of metrics, from 1 to 10000. The metrics with the most series are returned."
          schema: {type: integer, minimum: 1, maximum: 10000, default: 10}
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/tenant:
    get:
      operationId: getStatusTenant
      tags: [Status]
      summary: "Return the usage and the effective limits of the request's tenant."
      description: >-
        This route and `/api/v1/admin/tenants/{name}` return the same fields.
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /status/walreplay:
    get:
      operationId: getStatusWalreplay
      tags: [Prometheus compatibility]
      summary: "Return a WAL replay status of zero. Use `/-/ready` to wait for startup."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/tenants:
    get:
      operationId: getAdminTenants
      tags: [Administration]
      summary: "List all tenants with their usage, their main limits and their deletion."
      description: >-
        The usage is summed over all nodes, and `unreachable` lists the nodes that are missing from
        the sums. `storedBytes` is from the last compactor run, or null before the first run.
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/tenants/{name}:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: "Tenant name."}
    get:
      operationId: getAdminTenant
      tags: [Administration]
      summary: "Return a list with one tenant, including all of its limits and its current stored bytes."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/tenants/{name}/delete:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: "Tenant name."}
    post:
      operationId: postAdminTenantDelete
      tags: [Administration]
      summary: "Schedule the deletion of a tenant. Requires `server.admin_api`."
      description: >-
        Reads fail with 403 at once. After the grace period, writes fail too, and all data of the
        tenant is removed. Repeating the request restarts the grace period.
      parameters:
        - $ref: '#/components/parameters/confirm'
        - $ref: '#/components/parameters/grace_period'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/tenants/{name}/restore:
    parameters:
      - {name: name, in: path, required: true, schema: {type: string}, description: "Tenant name."}
    post:
      operationId: postAdminTenantRestore
      tags: [Administration]
      summary: "Cancel a scheduled deletion, or allow the name of a deleted tenant to be used again."
      responses:
        '204': {description: "The change was recorded in the bucket."}
        default: {$ref: '#/components/responses/Error'}
  /admin/ship:
    post:
      operationId: postAdminShip
      tags: [Administration]
      summary: "Ship all data in memory to object storage now."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/compact:
    post:
      operationId: postAdminCompact
      tags: [Administration]
      summary: "Run all pending compactor work and wait for it to finish."
      description: >-
        Applies to the tenant of the request, or to all tenants if the request specifies none.
      parameters:
        - $ref: '#/components/parameters/force'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster:
    get:
      operationId: getAdminCluster
      tags: [Administration]
      summary: "Return the nodes of the cluster and current problems, with their impact and suggested fixes."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster/nodes:
    get:
      operationId: getAdminClusterNodes
      tags: [Administration]
      summary: "Return the disk usage, memory usage and compaction progress of all nodes."
      description: >-
        Nodes that do not respond within 3 seconds are listed under `unreachable`.
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster/drain:
    post:
      operationId: postAdminClusterDrain
      tags: [Administration]
      summary: "Move a node's partitions to other nodes, then remove the node from the cluster."
      parameters:
        - $ref: '#/components/parameters/node'
        - $ref: '#/components/parameters/cancel'
      responses:
        '204': {description: "The change was recorded in the cluster table."}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster/forget:
    post:
      operationId: postAdminClusterForget
      tags: [Administration]
      summary: "Remove a node whose disk is lost, abandoning the data that it had not shipped."
      parameters:
        - $ref: '#/components/parameters/node'
      responses:
        '204': {description: "The change was recorded in the cluster table."}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster/acknowledge_loss:
    post:
      operationId: postAdminClusterAcknowledgeLoss
      tags: [Administration]
      summary: "Accept the data loss of nodes, or the loss of a tenant's quarantined blocks."
      description: >-
        Queries over the affected time range then succeed with the remaining samples. The cluster
        status continues to list the loss. At least one parameter is required.
      parameters:
        - name: "node"
          in: query
          description: "ID of a node whose disk was lost, or 0 for a restored bucket. Can be repeated."
          schema: {type: integer}
        - $ref: '#/components/parameters/lost_tenant'
      responses:
        '204': {description: "The change was recorded in the cluster table."}
        default: {$ref: '#/components/responses/Error'}
  /admin/cluster/replication:
    post:
      operationId: postAdminClusterReplication
      tags: [Administration]
      summary: "Set the number of replicas of each partition."
      parameters:
        - name: "factor"
          in: query
          description: "Number of replicas, from 1 to 7."
          required: true
          schema: {type: integer}
      responses:
        '204': {description: "The change was recorded in the cluster table."}
        default: {$ref: '#/components/responses/Error'}
  /admin/queries:
    get:
      operationId: getAdminQueries
      tags: [Administration]
      summary: "List the running queries, the slowest queries and the recent query load of the cluster."
      description: >-
        Applies to the tenant of the request, or to all tenants if the request specifies none. The
        load is summed by tenant, by dashboard and by query. Nodes that do not respond within 3
        seconds are listed under `unreachable`.
      parameters:
        - $ref: '#/components/parameters/minutes'
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /admin/queries/cancel:
    post:
      operationId: postAdminQueriesCancel
      tags: [Administration]
      summary: "Cancel a query that is running on any node. Its client receives status 499."
      parameters:
        - $ref: '#/components/parameters/id'
      responses:
        '204': {description: "The query was canceled."}
        default: {$ref: '#/components/responses/Error'}
  /admin/tsdb/delete_series:
    post:
      operationId: postAdminTsdbDeleteSeries
      tags: [Administration]
      summary: "Delete the samples of matching series in a time range."
      description: >-
        Requires `server.admin_api`. Once the request has returned, no query returns the deleted
        samples. Samples written later are kept. The `X-Varve-Deletion` response header contains the
        ID of the deletion receipt.
      requestBody:
        content:
          application/x-www-form-urlencoded:
            schema:
              type: object
              properties:
                "match[]": {type: array, items: {type: string}}
                "start": {type: string}
                "end": {type: string}
      responses:
        '204': {description: "The operation completed."}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putAdminTsdbDeleteSeries
      tags: [Administration]
      summary: "Delete the samples of matching series in a time range."
      description: >-
        Requires `server.admin_api`. Once the request has returned, no query returns the deleted
        samples. Samples written later are kept. The `X-Varve-Deletion` response header contains the
        ID of the deletion receipt.
      parameters:
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/start'
        - $ref: '#/components/parameters/end'
      responses:
        '204': {description: "The operation completed."}
        default: {$ref: '#/components/responses/Error'}
  /admin/tsdb/clean_tombstones:
    post:
      operationId: postAdminTsdbCleanTombstones
      tags: [Administration]
      summary: "Rewrite the blocks that contain deleted samples. Requires `server.admin_api`."
      responses:
        '204': {description: "The operation completed."}
        default: {$ref: '#/components/responses/Error'}
    put:
      operationId: putAdminTsdbCleanTombstones
      tags: [Administration]
      summary: "Rewrite the blocks that contain deleted samples. Requires `server.admin_api`."
      responses:
        '204': {description: "The operation completed."}
        default: {$ref: '#/components/responses/Error'}
  /admin/tsdb/snapshot:
    post:
      operationId: postAdminTsdbSnapshot
      tags: [Administration]
      summary: "Not supported. Copy the bucket instead, which is safe at any time."
      responses:
        '501': {$ref: '#/components/responses/Error'}
    put:
      operationId: putAdminTsdbSnapshot
      tags: [Administration]
      summary: "Not supported. Copy the bucket instead, which is safe at any time."
      responses:
        '501': {$ref: '#/components/responses/Error'}
  /admin/tsdb/deletions:
    get:
      operationId: getAdminTsdbDeletions
      tags: [Administration]
      summary: "List deletion receipts, newest first, with the time at which the data was erased from the bucket."
      responses:
        '200': {$ref: '#/components/responses/Success'}
        default: {$ref: '#/components/responses/Error'}
  /federate:
    servers:
      - url: /
      - url: /prometheus
      - url: /tenant/{tenant}
        variables: {tenant: {default: anonymous}}
    get:
      operationId: getFederate
      tags: [Queries]
      summary: "Return the latest sample of each selected series in a format that Prometheus can scrape."
      description: >-
        The response uses the text format 0.0.4 or delimited protobuf, whichever the `Accept` header
        lists first. Other formats fall back to text. Native histograms with exponential buckets are
        only available in protobuf.
      parameters:
        - $ref: '#/components/parameters/match'
        - $ref: '#/components/parameters/partial_response'
      responses:
        '200':
          description: Metric families, sorted by name.
          content:
            text/plain: {schema: {type: string}}
            application/vnd.google.protobuf: {}
        default: {$ref: '#/components/responses/Text'}
  /-/healthy:
    servers: [{url: /}]
    get:
      operationId: getHealthy
      tags: [Status]
      summary: "Liveness check. Returns 200 and plain text while the process is running."
      responses:
        '200': {description: The process is running.}
  /-/ready:
    servers: [{url: /}]
    get:
      operationId: getReady
      tags: [Status]
      summary: "Readiness check. Returns 200 if the process can serve requests, otherwise 503 with the reason as plain text."
      responses:
        '200': {description: The process is ready.}
        '503': {$ref: '#/components/responses/Text'}
  /metrics:
    servers: [{url: /}]
    get:
      operationId: getMetrics
      tags: [Status]
      summary: "Return the metrics of this process in the Prometheus text format."
      responses:
        '200': {description: Metrics in the Prometheus text format.}
  /version:
    servers: [{url: /}]
    get:
      operationId: getVersion
      tags: [Status]
      summary: "Return build information as JSON without the envelope."
      responses:
        '200': {description: Build information as JSON.}
  /config:
    servers: [{url: /}]
    get:
      operationId: getConfig
      tags: [Status]
      summary: "Return the effective configuration as plain YAML, with secrets masked."
      responses:
        '200': {description: The configuration as YAML.}
  /debug/pprof/profile:
    servers: [{url: /}]
    get:
      operationId: getDebugPprofProfile
      tags: [Status]
      summary: "Record a CPU profile of this process for `go tool pprof`."
      parameters:
        - $ref: '#/components/parameters/seconds'
      responses:
        '200': {description: The profile in the gzip-compressed pprof format.}
        '409': {description: Another profile is being recorded.}
        '503': {description: The process has too little free memory.}
  /openapi.yaml:
    get:
      operationId: getOpenapiYaml
      tags: [Status]
      summary: "Return the OpenAPI document."
      responses:
        '200': {description: This document., content: {application/yaml: {schema: {type: string}}}}
components:
  parameters:
    id:
      name: "id"
      in: query
      description: "Query ID from `/api/v1/admin/queries`."
      schema: {type: string}
    minutes:
      name: "minutes"
      in: query
      description: "Number of minutes over which the load is summed, from 1 to 15. The default is 5."
      schema: {type: integer}
    confirm:
      name: "confirm"
      in: query
      description: "The name of the tenant to delete."
      required: true
      schema: {type: string}
    grace_period:
      name: "grace_period"
      in: query
      description: "Time until the data is removed, such as `7d` or `0`. Defaults to `tenants.deletion_grace_period`."
      schema: {type: string}
    seconds:
      name: "seconds"
      in: query
      description: "Duration of the profile in seconds."
      schema: {type: integer, minimum: 1, maximum: 120, default: 30}
    query:
      name: "query"
      in: query
      description: "PromQL expression."
      schema: {type: string}
    time:
      name: "time"
      in: query
      description: "Evaluation time, as Unix seconds or RFC 3339. Defaults to the current time."
      schema: {type: string}
    start:
      name: "start"
      in: query
      description: "Start of the time range (inclusive), as Unix seconds or RFC 3339."
      schema: {type: string}
    end:
      name: "end"
      in: query
      description: "End of the time range (inclusive), as Unix seconds or RFC 3339."
      schema: {type: string}
    offset:
      name: "offset"
      in: query
      description: "Offset of the comparison range into the past, as a duration or as at least 3,600 seconds. Defaults to the length of the range."
      schema: {type: string}
    period:
      name: "period"
      in: query
      description: "Length of the period without reads, which ends now, as a duration or as at least 3,600 seconds. Defaults to 30 days."
      schema: {type: string}
    by:
      name: "by"
      in: query
      description: "Label to group by. Defaults to the metric name."
      schema: {type: string, default: __name__}
    step:
      name: "step"
      in: query
      description: "Query resolution, as seconds or a duration such as `15s`."
      schema: {type: string}
    timeout:
      name: "timeout"
      in: query
      description: "Evaluation timeout. Capped by `querier.timeout`."
      schema: {type: string}
    limit:
      name: "limit"
      in: query
      description: "Maximum number of results. A truncated response carries a warning. 0 means no limit."
      schema: {type: integer}
    lookback_delta:
      name: "lookback_delta"
      in: query
      description: "Maximum time that an instant selector looks back for a sample."
      schema: {type: string}
    stats:
      name: "stats"
      in: query
      description: "Include query statistics in the response: `true` or `all`."
      schema: {type: string}
    partial_response:
      name: "partial_response"
      in: query
      description: "Allow a result that lacks samples, for example of a quarantined block or an unavailable cluster. Overrides `federation.strategy`."
      schema: {type: boolean}
    local_history:
      name: "local_history"
      in: query
      description: "Read the local cluster at all times, and skip the federated sources that share its label value. This shows imported history that a time-bounded source hides."
      schema: {type: boolean}
    dedup:
      name: "dedup"
      in: query
      description: "Deduplicate the series of HA pairs in federated clusters. `false` returns each replica separately."
      schema: {type: boolean}
    replica_labels:
      name: "replicaLabels[]"
      in: query
      description: "Labels that distinguish the replicas of an HA pair. Overrides `federation.replica_labels`."
      schema: {type: array, items: {type: string}}
    max_source_resolution:
      name: "max_source_resolution"
      in: query
      description: "Coarsest rollup resolution to read where finer data exists: `0s`, `5m` or `1h`. These rollups are read at any step, and an approximate result has an annotation. The default, `auto`, uses only rollups that give the same result as raw samples."
      schema: {type: string}
    explain:
      name: "explain"
      in: query
      description: "Return the query plan with estimated costs in `data.explain`, without evaluating the query."
      schema: {type: boolean}
    analyze:
      name: "analyze"
      in: query
      description: "Add the query plan with estimated and measured costs to the result, in `data.analysis`."
      schema: {type: boolean}
    force:
      name: "force"
      in: query
      description: "Compact all blocks of each day, even if compaction is not due."
      schema: {type: boolean}
    lost_tenant:
      name: "tenant"
      in: query
      description: "Tenant whose currently quarantined blocks are lost."
      schema: {type: string}
    node:
      name: "node"
      in: query
      description: "Name or ID of the node."
      required: true
      schema: {type: string}
    cancel:
      name: "cancel"
      in: query
      description: "Cancel the drain and keep the node in the cluster."
      schema: {type: boolean}
    use_start_timestamps:
      name: "X-Prometheus-Use-Start-Timestamps"
      in: header
      description: "Treat start timestamps as counter resets. Overrides the `use-start-timestamps` feature."
      schema: {type: boolean}
    cost:
      name: "cost"
      in: query
      description: "Add a comparison of estimated and actual cost to the result, in `data.cost`. Requires the `query-cost` feature."
      schema: {type: boolean}
    max_series:
      name: "max_series"
      in: query
      description: "Maximum number of series that the query may read, up to the tenant's `query_max_series`."
      schema: {type: integer}
    max_samples_read:
      name: "max_samples_read"
      in: query
      description: "Maximum number of samples that the query may read, up to the tenant's `query_max_samples_read`."
      schema: {type: integer}
    max_query_duration:
      name: "max_query_duration"
      in: query
      description: "Maximum duration of the query, up to the tenant's `query_max_duration`."
      schema: {type: string}
    match:
      name: "match[]"
      in: query
      description: "Series selector. Repeat the parameter to match any of several selectors."
      schema: {type: array, items: {type: string}}
    selector:
      name: "selector"
      in: query
      description: "Series selector."
      schema: {type: string}
    count_method:
      name: "count_method"
      in: query
      description: "`inmemory` (default) counts all series in memory. `active` counts only the *sampled* series, which have a sample in the last 20 minutes. These include ended series, which do not count toward limits."
      schema: {enum: [inmemory, active], default: inmemory}
    label_names:
      name: "label_names[]"
      in: query
      required: true
      description: "Name of a label to analyze. Repeat the parameter for up to 100 labels."
      schema: {type: array, items: {type: string}}
    metric_name_pattern:
      name: "metric_name_pattern"
      in: query
      description: "Regular expression that must match the whole metric name."
      schema: {type: string}
    metric:
      name: "metric"
      in: query
      description: "Return only this metric."
      schema: {type: string}
    limit_per_metric:
      name: "limit_per_metric"
      in: query
      description: "Maximum number of entries per metric."
      schema: {type: integer}
    state:
      name: "state"
      in: query
      description: "Target state: `active`, `dropped` or `any`."
      schema: {type: string}
    scrapePool:
      name: "scrapePool"
      in: query
      description: "Name of the scrape pool."
      schema: {type: string}
    match_target:
      name: "match_target"
      in: query
      description: "Label selector for targets."
      schema: {type: string}
    labels:
      name: "labels"
      in: query
      description: "Target labels as JSON."
      schema: {type: string}
    type:
      name: "type"
      in: query
      description: "Rule type: `alert` or `record`."
      schema: {type: string}
    exclude_alerts:
      name: "exclude_alerts"
      in: query
      description: "Omit active alerts from the response."
      schema: {type: boolean}
    cluster:
      {name: cluster, in: query, schema: {type: string}, description: "Value of the sender's `cluster` label."}
    prometheus:
      {name: prometheus, in: query, schema: {type: string}, description: "Value of the sender's `prometheus` label."}
    replica:
      {name: replica, in: query, schema: {type: string}, description: "Value of the sender's replica label."}
    rule_name:
      {name: 'rule_name[]', in: query, schema: {type: array, items: {type: string}}, description: Return only rules with these names.}
    rule_group:
      {name: 'rule_group[]', in: query, schema: {type: array, items: {type: string}}, description: Select only groups with these names.}
    for_each:
      {name: for_each, in: query, schema: {type: string}, description: Evaluate the groups in the body once for each value of this label.}
    replace:
      {name: replace, in: query, schema: {type: boolean}, description: Delete the stored results of the rules in the time range first. Requires `server.admin_api`.}
    progress:
      {name: progress, in: query, schema: {type: boolean}, description: Send a line of JSON with the progress every two seconds. The last line is the usual response.}
    file:
      {name: 'file[]', in: query, schema: {type: array, items: {type: string}}, description: Return only groups from these files.}
    group_limit:
      name: "group_limit"
      in: query
      description: "Maximum number of rule groups per page."
      schema: {type: integer}
    group_next_token:
      name: "group_next_token"
      in: query
      description: "Pagination token from the previous response."
      schema: {type: string}
  responses:
    Success:
      description: >-
        The result. The X-Varve-Coverage header reports how complete it is.
      content:
        application/json:
          schema:
            type: object
            required: [status, data]
            properties:
              status: {const: success}
              data: {description: The requested data.}
              warnings: {type: array, items: {type: string}}
              infos: {type: array, items: {type: string}}
    Cardinality:
      description: The result in Mimir's format, without an envelope.
      content:
        application/json: {schema: {type: object}}
    Error:
      description: The request failed.
      content:
        application/json:
          schema:
            type: object
            required: [status, errorType, error]
            properties:
              status: {const: error}
              errorType:
                enum: [bad_data, unauthorized, forbidden, not_found, conflict, execution, cost_limit, too_many_requests, canceled, unavailable, timeout, internal]
              error: {type: string}
    Text:
      description: The error message as plain text.
      content:
        text/plain: {schema: {type: string}}
