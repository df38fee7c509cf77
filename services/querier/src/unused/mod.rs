//! Finds the metrics that have existed for a period without a read, and that no rule needs
//! (docs/design/tools.md).

mod age;
mod needed;

use std::collections::BTreeSet;
use std::slice;

use ulid::Ulid;
use varve_model::date::CivilTime;
use varve_model::{Error, ErrorKind, METRIC_NAME, TenantId, TimeRange, format};
use varve_promql::parse::{Options, parse_expr};
use varve_service::{QueryResponse, UnusedMetrics, UnusedMetricsQuery};
use varve_wire::nodes::node_label;
use varve_wire::v1::{MetricUses, UnreachableNode};

use crate::Service;
use crate::admission::Subject;
use crate::last_queried::{SelectorLog, for_each_read, terms};
use crate::sources::with_coverage;
use crate::usage::summarize;
use needed::{family, remove_used};

/// The uses of a tenant's metrics that only the nodes of the cluster know.
pub struct ClusterUses {
    /// The cluster ID, a ULID.
    pub cluster: String,
    /// The responses of the nodes that run queries.
    pub nodes: Vec<MetricUses>,
    /// The nodes that have not responded.
    pub unreachable: Vec<UnreachableNode>,
}

impl Service {
    /// Returns the value of [`MetricUses::pending_selectors`] for this node.
    ///
    /// # Errors
    /// Fails if the selectors cannot be encoded.
    pub fn pending_selectors(&self, tenant: &TenantId) -> Result<Vec<u8>, Error> {
        self.last_queried.encode_pending(tenant)
    }

    /// Returns the tenant's unused metrics. Collect `uses` before this call, because nodes move their
    /// selectors to the bucket.
    ///
    /// # Errors
    /// Fails if the bucket or the series cannot be read within the tenant's query limits.
    pub async fn unused_metrics(
        &self,
        tenant: TenantId,
        query: UnusedMetricsQuery,
        uses: ClusterUses,
    ) -> Result<QueryResponse<UnusedMetrics>, Error> {
        let UnusedMetricsQuery { usage, since_ms } = query;
        let subject = Subject::Selectors(slice::from_ref(&usage.matchers), Some(usage.range));
        let this = &self.admit("unused_metrics", &tenant, subject)?;
        let search = async {
            let _permit = this.acquire_permit(&tenant).await?;
            let log = this.all_uses(&tenant, &uses.nodes).await?;
            let session = this.reader.session(tenant.clone());
            let mut now = session.usage(&usage.matchers, usage.range, METRIC_NAME).await?;
            let mut before = session.usage(&usage.matchers, usage.before, METRIC_NAME).await?;
            let all_series = now.by_value.values().map(|metric| metric.series).sum();
            let all_bytes = now.by_value.values().map(|metric| metric.bytes).sum();

            let mut unused = now.by_value.keys().map(|name| family(name).to_owned()).collect();
            let period = TimeRange::new(since_ms.min(usage.range.start), TimeRange::ALL.end);
            let used = log.used_since(since_ms).collect();
            let broad_selectors =
                remove_used(&mut unused, used, &session, period, usage.range).await?;
            // A loss before the period can only keep metrics off the list, so it is not a caveat.
            let earlier = this.reader.session(tenant.clone());
            let names = now.by_value.keys().filter(|name| unused.contains(family(name)));
            let names = names.map(|name| (name.as_str(), this.limits.retention_ms(&tenant, name)));
            let period = TimeRange::new(since_ms, this.last_queried.clock.now_ms());
            for name in age::young_metrics(&earlier, names.collect(), period).await? {
                unused.remove(family(name));
            }
            now.by_value.retain(|name, _| unused.contains(family(name)));
            before.by_value.retain(|name, _| now.by_value.contains_key(name));

            let mut usage = summarize(&now, &before, usage.limit);
            // A restore creates a new cluster, whose record lacks the reads after the backup.
            let created = Ulid::from_string(&uses.cluster).map_or(0, |id| id.timestamp_ms());
            let observed = log.observed_since().map(|since| since.max(created.cast_signed()));
            usage.queries_tracked_since = observed;
            let mut caveats = Vec::from_iter(period_caveat(observed, since_ms));
            caveats.extend(uses.unreachable.iter().map(|UnreachableNode { node, name, error }| {
                let node = node_label(*node, name);
                format!("failed to get the recent queries and the rules of {node}: {error}")
            }));
            caveats
                .extend(session.coverage().omissions.require_complete().err().map(|e| e.message));
            let unused = UnusedMetrics { usage, all_series, all_bytes, caveats, broad_selectors };
            Ok(with_coverage(&session, unused))
        };
        this.instrumented("unused_metrics", &tenant, Box::pin(search)).await
    }

    /// Returns the selectors in the bucket, the pending selectors and the selectors of the rules.
    async fn all_uses(
        &self,
        tenant: &TenantId,
        nodes: &[MetricUses],
    ) -> Result<SelectorLog, Error> {
        let mut log = self.last_queried.read(tenant).await?;
        for node in nodes {
            log.merge(serde_json::from_slice(&node.pending_selectors).map_err(|e| {
                Error::new(ErrorKind::Internal, format!("failed to decode queried selectors: {e}"))
            })?);
        }
        let rules: BTreeSet<&String> = nodes.iter().flat_map(|node| &node.rule_queries).collect();
        for text in rules {
            tokio::task::yield_now().await;
            // A rule with an invalid expression is never evaluated.
            let Ok(expr) = parse_expr(text, &Options::all()) else { continue };
            for_each_read(&expr, self.engine.options(), |read| {
                if let Some(terms) = terms(read, self.added_labels()) {
                    log.add_permanent(&terms);
                }
            });
        }
        Ok(log)
    }
}

/// Returns the reason why reads since `since_ms` may be missing, if any.
fn period_caveat(observed_ms: Option<i64>, since_ms: i64) -> Option<String> {
    let time = |ms: i64| CivilTime::from_unix(ms.div_euclid(1_000));
    match observed_ms {
        Some(observed) if observed <= since_ms => None,
        Some(observed) => Some(format!(
            "the record of queries is complete only from {}Z, but the period starts at {}Z; wait, or \
             choose a shorter period",
            time(observed),
            time(since_ms)
        )),
        None if format::active() < format::COMPLETE_QUERY_RECORD => Some(format!(
            "the record of queries starts with cluster format {}; upgrade all nodes and remove \
             cluster.max_format",
            format::COMPLETE_QUERY_RECORD
        )),
        None => Some("the record of queries starts with the tenant's first query".to_owned()),
    }
}
