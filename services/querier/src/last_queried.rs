//! Tracking of when each metric was last queried through this process.
//!
//! Only `=` matchers on the metric name count; regular expression matchers do not. Names are stored
//! as hashes, so that memory stays bounded for any queries.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use parking_lot::Mutex;
use varve_model::{METRIC_NAME, MatchOp, Matcher, TenantId};
use varve_promql::ast::Expr;
use varve_runtime::Clock;

/// Maximum number of tracked metrics across all tenants. This many entries use about 4 MiB. When
/// the limit is exceeded, the least recently queried half is evicted.
const MAX_METRICS: usize = 1 << 17;

pub(crate) struct LastQueried {
    clock: Arc<dyn Clock>,
    hasher: RandomState,
    state: Mutex<State>,
}

struct State {
    /// The start of the period that `metrics` fully covers. A metric that is not in `metrics` has
    /// not been queried since this time.
    since: i64,
    /// The time of the last query in milliseconds since the Unix epoch, keyed by the hash of tenant
    /// and metric name.
    metrics: HashMap<u64, i64>,
}

impl LastQueried {
    pub(crate) fn new(clock: Arc<dyn Clock>) -> Self {
        let state = State { since: clock.now_ms(), metrics: HashMap::new() };
        Self { clock, hasher: RandomState::new(), state: Mutex::new(state) }
    }

    /// Records the metrics that a query selects, for each of `tenants`.
    pub(crate) fn record(&self, tenants: &[TenantId], query: &Expr) {
        for selector in query.selectors() {
            tenants.iter().for_each(|tenant| self.record_selector(tenant, &selector.matchers));
        }
    }

    /// Records the metric that a selector names, if any.
    pub(crate) fn record_selector(&self, tenant: &TenantId, matchers: &[Matcher]) {
        let is_name_matcher = |m: &&Matcher| m.name() == METRIC_NAME && m.op() == MatchOp::Equal;
        let Some(metric) = matchers.iter().find(is_name_matcher) else { return };
        let (key, now) = (self.key(tenant, metric.value()), self.clock.now_ms());
        let State { since, metrics } = &mut *self.state.lock();
        metrics.insert(key, now);
        if metrics.len() > MAX_METRICS {
            let mut times: Vec<i64> = metrics.values().copied().collect();
            let (_, middle, _) = times.select_nth_unstable(MAX_METRICS / 2);
            *since = *middle;
            metrics.retain(|_, time| *time > *middle);
        }
    }

    /// Returns the start of the period for which all queried metrics are known.
    pub(crate) fn since(&self) -> i64 {
        self.state.lock().since
    }

    /// Returns when a metric was last queried, or `None` if it has not been queried since
    /// [`Self::since`].
    pub(crate) fn get(&self, tenant: &TenantId, metric: &str) -> Option<i64> {
        self.state.lock().metrics.get(&self.key(tenant, metric)).copied()
    }

    fn key(&self, tenant: &TenantId, metric: &str) -> u64 {
        self.hasher.hash_one((tenant.as_str(), metric))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use varve_promql::parse::{Options, parse_expr};
    use varve_runtime::ManualClock;

    #[test]
    fn queried_metrics_are_tracked_up_to_the_limit() {
        let clock = Arc::new(ManualClock::new(1_000));
        let tracker = LastQueried::new(clock.clone());
        let [a, b] = ["a", "b"].map(|id| TenantId::new(id).expect("valid"));
        let run = |tenant: &TenantId, text: &str| {
            let query = parse_expr(text, &Options::default()).expect("valid");
            tracker.record(std::slice::from_ref(tenant), &query);
        };
        clock.advance(Duration::from_millis(1));
        run(&a, "rate(x[5m]) / on () {__name__=\"y\", job=\"z\"} + {__name__=~\"z\"}");
        clock.advance(Duration::from_millis(1));
        run(&a, "max_over_time(x[1h:])");
        let all = |tenant: &TenantId| ["x", "y", "z"].map(|metric| tracker.get(tenant, metric));
        assert_eq!(all(&a), [Some(1_002), Some(1_001), None]);
        assert_eq!((all(&b), tracker.since()), ([None; 3], 1_000));

        for i in 0..MAX_METRICS {
            clock.advance(Duration::from_millis(1));
            tracker.record_selector(&b, &[Matcher::equal(METRIC_NAME, &i.to_string())]);
        }
        assert_eq!(all(&a), [None; 3]);
        let since = tracker.since();
        assert!(since > 1_002 && since < clock.now_ms(), "{since}");
        assert_eq!(tracker.get(&b, &(MAX_METRICS - 1).to_string()), Some(clock.now_ms()));
    }
}
