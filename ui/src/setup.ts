// Configuration snippets for sending data to this server, using the URL of the current page.

import { segmentedControl, copyable, h, show, type Child } from "./dom";
import { root, tenant } from "./settings";

const kinds = [
  ["stack", "kube-prometheus-stack"],
  ["prometheus", "Prometheus"],
  ["collector", "OpenTelemetry Collector"],
  ["grafana", "Grafana"],
] as const;
type Kind = (typeof kinds)[number][0];

/** Renders setup instructions for senders and for Grafana. */
export function setup(waiting: boolean): HTMLElement {
  const base = root.href.replace(/\/$/, "");
  const text = h("div", null);
  const draw = (kind: Kind): void => show(text, steps(kind, base));
  draw("stack");
  const isLoopback = /^(localhost|127\.|\[::1\])/.test(root.hostname);
  return h(
    "div",
    null,
    waiting &&
      h(
        "p",
        { class: "waiting" },
        "Add this configuration to your metrics source. This page updates when the first data arrives.",
      ),
    segmentedControl("Source", kinds, "stack", draw),
    text,
    isLoopback &&
      h(
        "p",
        { class: "muted" },
        `${root.host} only works on this machine. From other machines, use an address that reaches this server; in Kubernetes, http://varve.monitoring.svc:9009.`,
      ),
  );
}

function steps(kind: Kind, base: string): Child {
  const id = tenant.value;
  switch (kind) {
    case "stack":
      return [
        h(
          "p",
          null,
          "Add this to the chart's values. Give each cluster a unique name, or their series will collide:",
        ),
        copyable(
          `prometheus:
  prometheusSpec:
    externalLabels:
      cluster: my-cluster
    remoteWrite:
      - url: ${base}/api/v1/write${id && `\n        headers: {X-Scope-OrgID: ${id}}`}
        sendNativeHistograms: true
`,
        ),
      ];
    case "prometheus":
      return [
        h("p", null, "Add this to prometheus.yml, then reload Prometheus:"),
        copyable(
          `global:
  external_labels:
    cluster: my-cluster
    prometheus: main
remote_write:
  - url: ${base}/api/v1/write${id && `\n    headers: {X-Scope-OrgID: ${id}}`}
    send_native_histograms: true
`,
        ),
      ];
    case "collector":
      return [
        h("p", null, "Add this to the Collector's configuration, next to its existing receivers:"),
        copyable(
          `processors:
  attributes/cluster:
    actions: [{key: cluster, value: my-cluster, action: upsert}]
exporters:
  otlphttp/varve:
    endpoint: ${base}${id && `\n    headers: {X-Scope-OrgID: ${id}}`}
service:
  pipelines:
    metrics:
      receivers: [otlp]
      processors: [attributes/cluster]
      exporters: [otlphttp/varve]
`,
        ),
      ];
    case "grafana":
      return [
        h("p", null, "Add a Prometheus data source with this URL:"),
        copyable(base),
        h("p", null, "Or provision it with a file in provisioning/datasources:"),
        copyable(
          `apiVersion: 1
datasources:
  - name: Varve
    type: prometheus
    url: ${base}${id && `\n    jsonData: {httpHeaderName1: X-Scope-OrgID}\n    secureJsonData: {httpHeaderValue1: ${id}}`}
`,
        ),
      ];
  }
}
