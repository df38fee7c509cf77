//! Finds the metrics that no query has read for a period and that no rule needs (decision 97).

use std::collections::{BTreeSet, HashSet};
use std::slice;
use std::sync::Arc;

use futures::stream::{self, StreamExt, TryStreamExt};
use ulid::Ulid;
use varve_model::date::CivilTime;
use varve_model::{
    Error, ErrorKind, METRIC_NAME, MatchOp, SCRAPE_REPORTS, TenantId, TimeRange, format,
};
use varve_promql::parse::{Options, parse_expr};
use varve_query::Session;
use varve_service::{QueryResponse, UnusedMetrics, UnusedMetricsQuery};
use varve_wire::nodes::node_label;
use varve_wire::v1::{MetricUses, UnreachableNode};

use crate::Service;
use crate::admission::Subject;
use crate::last_queried::{SelectorLog, for_each_read, terms};
use crate::sources::with_coverage;
use crate::usage::{metric_names, needs_index, summarize};

/// The metrics from which rulers restore alerts, and the name of series without a metric name.
const RESERVED_NAMES: [&str; 3] = ["ALERTS", "ALERTS_FOR_STATE", ""];
/// Number of selectors without a metric name that are resolved at the same time.
const CONCURRENT_LOOKUPS: usize = 8;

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
            let range = TimeRange::new(since_ms.min(usage.range.start), TimeRange::ALL.end);
            remove_used(&mut unused, &log, since_ms, &session, range).await?;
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
            Ok(with_coverage(&session, UnusedMetrics { usage, all_series, all_bytes, caveats }))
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

/// Removes the `families` that Varve needs, or that have a metric in `range` that a selector has
/// matched since `since_ms`.
async fn remove_used(
    families: &mut HashSet<String>,
    log: &SelectorLog,
    since_ms: i64,
    session: &Arc<Session>,
    range: TimeRange,
) -> Result<(), Error> {
    let mut remove = |name: &str| {
        families.remove(family(name));
    };
    SCRAPE_REPORTS.into_iter().chain(RESERVED_NAMES).for_each(&mut remove);
    let (all_names, _reservations) = metric_names(session, Vec::new(), range).await?;
    let mut lookups = Vec::new();
    for matchers in log.used_since(since_ms) {
        match &matchers[..] {
            [m] if m.name() == METRIC_NAME && m.op() == MatchOp::Equal => remove(m.value()),
            _ if needs_index(&matchers) => lookups.push(metric_names(session, matchers, range)),
            _ => {
                let is_selected = |name: &&String| matchers.iter().all(|m| m.matches(name));
                all_names.iter().filter(is_selected).for_each(|name| remove(name));
                // Many regular expressions over many names must not block other tasks.
                tokio::task::yield_now().await;
            }
        }
    }
    let mut lookups = stream::iter(lookups).buffer_unordered(CONCURRENT_LOOKUPS);
    while !families.is_empty()
        && let Some((names, _reservations)) = lookups.try_next().await?
    {
        names.iter().for_each(|name| _ = families.remove(family(name)));
    }
    Ok(())
}

/// Returns the name that all metrics of a classic histogram or summary share with its native form.
fn family(mut name: &str) -> &str {
    // The family's own name can also end with one of the suffixes.
    while let Some((base, "bucket" | "count" | "sum")) = name.rsplit_once('_') {
        name = base;
    }
    name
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
