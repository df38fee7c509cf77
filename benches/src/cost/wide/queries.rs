//! Ten wide queries, a label values request, and a query that measures the fixed cost.

use super::dataset::{BUCKET_METRIC, COUNTER_METRIC, INTERVAL_MS, NATIVE_METRIC, Variant};
use crate::clock::HOUR_MS;
use crate::cost::dashboards::{escape, instant_path, range_path};

/// A named request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Query {
    /// The name in flags and reports.
    pub(super) name: &'static str,
    form: Form,
    /// The expression. `$R` is the rate of requests, and `$B` is the rate of histogram buckets.
    /// Every selector has braces, so that a matcher can be added.
    expr: &'static str,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Instant,
    /// A range query over one hour, with a step of one scrape interval.
    Range,
    /// A request for the values of `pod` in one hour.
    LabelValues,
    /// An instant query with an empty result.
    NoMatch,
}

const GAUGES: &str = "sum by (namespace) ({__name__=~\"container_memory_.+\"})";
const QUANTILE: &str = "histogram_quantile(0.99, sum by (namespace, le) ($B))";
const JOIN: &str =
    "sum by (host_ip) ($R * on (cluster, namespace, pod) group_left (host_ip) kube_pod_info{})";

/// All queries, in report order.
pub(super) const QUERIES: [Query; 12] = [
    Query { name: "count", form: Form::Instant, expr: "count({__name__=~\".+\"})" },
    Query { name: "gauges", form: Form::Instant, expr: GAUGES },
    Query { name: "rate", form: Form::Instant, expr: "sum by (job) ($R)" },
    Query { name: "quantile", form: Form::Instant, expr: QUANTILE },
    Query { name: "topk", form: Form::Instant, expr: "topk(10, $R)" },
    Query { name: "range-gauges", form: Form::Range, expr: GAUGES },
    Query { name: "range-rate", form: Form::Range, expr: "sum by (namespace) ($R)" },
    Query { name: "range-quantile", form: Form::Range, expr: QUANTILE },
    Query { name: "range-topk", form: Form::Range, expr: "topk(10, sum by (pod) ($R))" },
    Query { name: "range-join", form: Form::Range, expr: JOIN },
    Query { name: "label-values", form: Form::LabelValues, expr: "http_requests_total{}" },
    Query { name: "no-match", form: Form::NoMatch, expr: "sum(rate(missing_total{}[5m]))" },
];

impl Query {
    /// Returns whether this is one of the ten wide queries.
    pub(super) fn is_wide(&self) -> bool {
        matches!(self.form, Form::Instant | Form::Range)
    }

    /// Returns whether the correct result is empty.
    pub(super) fn matches_nothing(&self) -> bool {
        self.form == Form::NoMatch
    }

    /// Returns the request path. A `nonce` adds a matcher that is always true to each selector.
    pub(super) fn path(&self, variant: Variant, end_ms: i64, nonce: Option<u64>) -> String {
        let (expr, start_ms) = (self.expand(variant, nonce), end_ms - HOUR_MS);
        match self.form {
            Form::Instant | Form::NoMatch => instant_path(&expr, end_ms),
            Form::Range => range_path(&expr, start_ms, end_ms, INTERVAL_MS as u32 / 1000),
            Form::LabelValues => {
                let (selector, start, end) = (escape(&expr), start_ms / 1000, end_ms / 1000);
                format!("/api/v1/label/pod/values?match%5B%5D={selector}&start={start}&end={end}")
            }
        }
    }

    fn expand(&self, variant: Variant, nonce: Option<u64>) -> String {
        let rate = |metric: &str| format!("rate({metric}{{}}[5m])");
        let (requests, buckets) = match variant {
            Variant::Default | Variant::Unshared => (rate(COUNTER_METRIC), rate(BUCKET_METRIC)),
            Variant::Histograms => ("histogram_count($B)".to_owned(), rate(NATIVE_METRIC)),
        };
        let expr = self.expr.replace("$R", &requests).replace("$B", &buckets);
        match nonce {
            Some(nonce) => expr.replace('}', &format!(",job!=\"{nonce}\"}}")).replace("{,", "{"),
            None => expr,
        }
    }
}
