# The HTTP API. A test compares the paths of this file with those of a running query service.
openapi: 3.1.0
info:
  title: Farview query
  version: v1
  description: >-
    Prometheus' HTTP API over all endpoints, with the parameters of Thanos. The header X-Farview-Complete of every answer tells whether
    the answer is complete. Warnings describe missing data.
servers:
  - url: /api/v1
paths:
  /query:
    parameters:
      - $ref: "#/components/parameters/query"
      - $ref: "#/components/parameters/time"
      - $ref: "#/components/parameters/timeout"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/stats"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
      - $ref: "#/components/parameters/resolution"
      - $ref: "#/components/parameters/lookback"
      - $ref: "#/components/parameters/engine"
      - $ref: "#/components/parameters/shard"
      - $ref: "#/components/parameters/analyze"
      - $ref: "#/components/parameters/completeness"
    get:
      summary: Evaluate an instant query
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Evaluate an instant query
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /query_range:
    parameters:
      - $ref: "#/components/parameters/query"
      - $ref: "#/components/parameters/startRequired"
      - $ref: "#/components/parameters/endRequired"
      - $ref: "#/components/parameters/step"
      - $ref: "#/components/parameters/timeout"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/stats"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
      - $ref: "#/components/parameters/resolution"
      - $ref: "#/components/parameters/lookback"
      - $ref: "#/components/parameters/engine"
      - $ref: "#/components/parameters/shard"
      - $ref: "#/components/parameters/analyze"
      - $ref: "#/components/parameters/completeness"
      - name: largest
        in: query
        description: >-
          Return samples only for this many series, those with the largest maximum. data.others has {metric, count, sum, min, max, last} of
          the others
        schema: {type: integer, minimum: 0}
    get:
      summary: Evaluate a range query
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Evaluate a range query
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /query_explain:
    parameters:
      - $ref: "#/components/parameters/query"
      - $ref: "#/components/parameters/time"
    get:
      summary: Operator tree of an instant query
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Operator tree of an instant query
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /query_range_explain:
    parameters:
      - $ref: "#/components/parameters/query"
      - $ref: "#/components/parameters/startRequired"
      - $ref: "#/components/parameters/endRequired"
      - $ref: "#/components/parameters/step"
    get:
      summary: Operator tree of a range query
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Operator tree of a range query
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /search/metric_names:
    parameters:
      - $ref: "#/components/parameters/search"
      - $ref: "#/components/parameters/caseSensitive"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/searchLimit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Metric names that contain a text, the best matches first
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Metric names that contain a text, the best matches first
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
  /search/label_names:
    parameters:
      - $ref: "#/components/parameters/search"
      - $ref: "#/components/parameters/caseSensitive"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/searchLimit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Label names that contain a text, the best matches first
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Label names that contain a text, the best matches first
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
  /search/label_values:
    parameters:
      - $ref: "#/components/parameters/labelRequired"
      - $ref: "#/components/parameters/search"
      - $ref: "#/components/parameters/caseSensitive"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/searchLimit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Values of a label that contain a text, the best matches first
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Values of a label that contain a text, the best matches first
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/found"}
        default: {$ref: "#/components/responses/error"}
  /query_exemplars:
    parameters:
      - $ref: "#/components/parameters/query"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Exemplars of the series that a query selects
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Exemplars of the series that a query selects
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /format_query:
    parameters:
      - $ref: "#/components/parameters/query"
    get:
      summary: Format an expression
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Format an expression
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /parse_query:
    parameters:
      - $ref: "#/components/parameters/query"
    get:
      summary: Syntax tree of an expression
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Syntax tree of an expression
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /read:
    post:
      summary: Remote read of Prometheus
      description: The body is a ReadRequest in protobuf, compressed with Snappy. The request fails if data are missing.
      responses:
        "200": {description: Streamed chunks or samples, as the request prefers}
        default: {$ref: "#/components/responses/error"}
  /series:
    parameters:
      - $ref: "#/components/parameters/matchRequired"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Label sets of series
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Label sets of series
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /labels:
    parameters:
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Label names
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
    post:
      summary: Label names
      description: The parameters may be in the URL, in a form (application/x-www-form-urlencoded), or in both.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /label/{name}/values:
    parameters:
      - $ref: "#/components/parameters/label"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/start"
      - $ref: "#/components/parameters/end"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Values of a label
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /targets/metadata:
    parameters:
      - {name: match_target, in: query, description: A selector for the labels of targets, schema: {type: string}}
      - $ref: "#/components/parameters/metric"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/partial"
    get:
      summary: Metadata of the metrics of each target, at most 5,000 entries
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /alertmanagers:
    parameters:
      - $ref: "#/components/parameters/partial"
    get:
      summary: The Alertmanagers to which Prometheus servers and rulers send their alerts
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /scrape_pools:
    parameters:
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Names of the scrape pools that have active targets
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /metadata:
    parameters:
      - $ref: "#/components/parameters/metric"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Type, help and unit of metrics
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /rules:
    parameters:
      - $ref: "#/components/parameters/type"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/rule_name"
      - $ref: "#/components/parameters/rule_group"
      - $ref: "#/components/parameters/file"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Deduplicated rules of all endpoints
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /alerts:
    parameters:
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Active alerts
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /targets:
    parameters:
      - $ref: "#/components/parameters/state"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Scrape targets
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /stores:
    get:
      summary: Endpoints by component
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /endpoints:
    get:
      summary: Endpoints with their state and history, and the DNS names and files that list them
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /endpoints/gone:
    parameters:
      - {name: address, in: query, required: true, schema: {type: string}, description: "An address from the list absent of /endpoints"}
    post:
      summary: Declare an endpoint gone for good. Its data are no longer expected
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /doctor:
    parameters:
      - {name: max_age, in: query, schema: {type: string, default: 15s}, description: "Maximum age of the facts"}
    get:
      summary: Findings about all services behind this one, the most harmful first
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /doctor/facts:
    get:
      summary: Facts about all services behind this one, with their recent errors. Buckets are tried again
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /features:
    get:
      summary: Enabled features
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /openapi.yaml:
    get:
      summary: This document
      responses:
        "200": {description: The document}
  /notifications:
    get:
      summary: Current problems
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /notifications/live:
    get:
      summary: Current problems and all changes, as server-sent events
      responses:
        "200": {description: "Events with the data {text, date, active, missing}"}
  /status/config:
    get:
      summary: Flags that were set explicitly, as YAML, without secrets
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/flags:
    get:
      summary: Values of all flags, without secrets
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/buildinfo:
    get:
      summary: Version and build information
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/runtimeinfo:
    get:
      summary: Runtime information, such as the start time
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/self_metrics:
    get:
      summary: Metrics of this process
      description: >-
        The content of /metrics as a list of metric families {name, type, help, samples}. A sample has the fields {labels, value}. The format of
        Prometheus may differ.
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/active_queries:
    get:
      summary: Running queries, with the data received from endpoints so far
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/top_queries:
    parameters:
      - $ref: "#/components/parameters/limit"
    get:
      summary: Queries of the last hour with the longest total duration
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/finished_queries:
    parameters:
      - $ref: "#/components/parameters/limit"
    get:
      summary: The latest finished queries, with their origin, options and cost
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/cardinality:
    parameters:
      - {name: offset, in: query, schema: {type: string}, description: "Compare with the series this long before, and sort by the change"}
      - $ref: "#/components/parameters/time"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/partial"
    get:
      summary: Series of 15 minutes by metric and by label value, and values by label
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/unused_metrics:
    get:
      summary: Metrics that no rule reads and that no request has selected for data.seconds, which is at most 30 days
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/cancel_query:
    parameters:
      - {name: id, in: query, required: true, schema: {type: string}, description: "ID of a query from /status/active_queries"}
    post:
      summary: Cancel a query. Its client receives an error
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /targets/relabel_steps:
    parameters:
      - {name: labels, in: query, required: true, schema: {type: string}, description: "Labels before relabelling, as a JSON object"}
      - {name: config, in: query, required: true, schema: {type: string}, description: "relabel_configs, as a YAML list"}
    post:
      summary: Label sets after each rule of a relabelling configuration
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
  /status/tsdb:
    parameters:
      - $ref: "#/components/parameters/limit"
      - $ref: "#/components/parameters/match"
      - $ref: "#/components/parameters/dedup"
      - $ref: "#/components/parameters/replicaLabels"
      - $ref: "#/components/parameters/partial"
      - $ref: "#/components/parameters/storeMatch"
    get:
      summary: Cardinality statistics of all TSDB heads
      responses:
        "200": {$ref: "#/components/responses/success"}
        default: {$ref: "#/components/responses/error"}
components:
  parameters:
    query:
      name: "query"
      in: query
      description: "PromQL expression"
      required: true
      schema: {type: string}
    time:
      name: "time"
      in: query
      description: "Evaluation time, in seconds since the epoch or RFC 3339. Default: the current time"
      schema: {type: string}
    startRequired:
      name: "start"
      in: query
      description: "Start time, in seconds since the epoch or RFC 3339"
      required: true
      schema: {type: string}
    endRequired:
      name: "end"
      in: query
      description: "End time, in seconds since the epoch or RFC 3339"
      required: true
      schema: {type: string}
    start:
      name: "start"
      in: query
      description: "Start time, in seconds since the epoch or RFC 3339"
      schema: {type: string}
    end:
      name: "end"
      in: query
      description: "End time, in seconds since the epoch or RFC 3339"
      schema: {type: string}
    step:
      name: "step"
      in: query
      description: "Step, in seconds or as a duration such as 1m. Default: 1/250 of the time range"
      schema: {type: string}
    timeout:
      name: "timeout"
      in: query
      description: "Timeout. The maximum is --query.timeout"
      schema: {type: string}
    limit:
      name: "limit"
      in: query
      description: "Maximum number of results. 0 means no limit. Truncated answers have a warning"
      schema: {type: integer, minimum: 0}
    stats:
      name: "stats"
      in: query
      description: "Adds data.stats if it is not empty. The value all includes statistics per step"
      schema: {type: string}
    dedup:
      name: "dedup"
      in: query
      description: "Deduplicate replicas"
      schema: {type: boolean, default: true}
    replicaLabels:
      name: "replicaLabels[]"
      in: query
      description: "Replica labels, instead of those of --query.replica-label"
      schema: {type: array, items: {type: string}}
    partial:
      name: "partial_response"
      in: query
      description: "Return a partial answer with warnings if endpoints are unavailable, instead of an error"
      schema: {type: boolean, default: true}
    storeMatch:
      name: "storeMatch[]"
      in: query
      description: "Selector for the label __address__. Only endpoints with matching addresses are queried"
      schema: {type: array, items: {type: string}}
    resolution:
      name: "max_source_resolution"
      in: query
      description: "Maximum resolution of downsampled data: auto, seconds or a duration"
      schema: {type: string}
    lookback:
      name: "lookback_delta"
      in: query
      description: "Maximum age of the sample that an instant selector returns"
      schema: {type: string}
    engine:
      name: "engine"
      in: query
      description: "Accepted for compatibility with Thanos. Both values select the same engine"
      schema: {type: string, enum: [prometheus, thanos]}
    analyze:
      name: "analyze"
      in: query
      description: "Add data.analysis with the cost of each operator and each endpoint"
      schema: {type: boolean, default: false}
    shard:
      name: "shard_info"
      in: query
      description: "Evaluate a shard of the series, for the query frontend of Thanos: {shard_index, total_shards, by, labels} as JSON"
      schema: {type: string}
    completeness:
      name: "completeness"
      in: query
      description: "Add data.completeness: expected, answering and missing endpoints with reasons, and the points of the answer that missing data may affect"
      schema: {type: boolean, default: false}
    search:
      name: "search"
      in: query
      description: "Text to find. With several texts, names that match any of them are returned"
      schema: {type: array, items: {type: string}}
    caseSensitive:
      name: "case_sensitive"
      in: query
      description: "Match case-sensitively"
      schema: {type: boolean, default: true}
    searchLimit:
      name: "limit"
      in: query
      description: "Maximum number of names. 0 means no limit"
      schema: {type: integer, minimum: 0, default: 100}
    labelRequired:
      name: "label"
      in: query
      description: "Label name"
      required: true
      schema: {type: string}
    match:
      name: "match[]"
      in: query
      description: "Series selector"
      schema: {type: array, items: {type: string}}
    matchRequired:
      name: "match[]"
      in: query
      description: "Series selector"
      required: true
      schema: {type: array, items: {type: string}}
    label:
      name: "name"
      in: path
      description: "Label name. Names that cannot be part of a URL are encoded with the prefix U__"
      required: true
      schema: {type: string}
    metric:
      name: "metric"
      in: query
      description: "Metric name"
      schema: {type: string}
    type:
      name: "type"
      in: query
      description: "Type of rules"
      schema: {type: string, enum: [all, alert, record]}
    rule_name:
      name: "rule_name[]"
      in: query
      description: "Rule names"
      schema: {type: array, items: {type: string}}
    rule_group:
      name: "rule_group[]"
      in: query
      description: "Names of rule groups"
      schema: {type: array, items: {type: string}}
    file:
      name: "file[]"
      in: query
      description: "Files of rule groups"
      schema: {type: array, items: {type: string}}
    state:
      name: "state"
      in: query
      description: "State of targets"
      schema: {type: string, enum: [any, active, dropped]}
  responses:
    success:
      description: The answer
      headers:
        X-Farview-Complete:
          description: Whether the answer is complete
          schema: {type: boolean}
      content:
        application/json:
          schema:
            type: object
            required: [status, data]
            properties:
              status: {const: success}
              data: {}
              warnings: {type: array, items: {type: string}}
              infos: {type: array, items: {type: string}}
    found:
      description: >-
        JSON lines: {"results": [{"name": …}, …]}, and at the end {"status": "success", "has_more": …} with warnings and infos. The lines of
        Prometheus may have more fields.
      headers:
        X-Farview-Complete:
          description: Whether the answer is complete
          schema: {type: boolean}
      content:
        application/x-ndjson: {}
    error:
      description: "400 bad_data, 404 not_found, 422 execution, 503 unavailable, timeout or canceled, 500 internal"
      content:
        application/json:
          schema:
            type: object
            required: [status, errorType, error]
            properties:
              status: {const: error}
              errorType: {type: string}
              error: {type: string}
