//! Forwards batches to their partitions.
//!
//! Batches are grouped by *route*, the combination of their partition and sender. Batches of
//! different routes are sent concurrently, and the batches of one route are sent in order. Sending
//! continues until the batches are durable or the request times out. The first batches of all
//! routes are sent together, with one call per ingester.
//!
//! If a head no longer knows a series reference, the batch is resent with labels. If a partition is
//! unavailable, the batch is retried. Both are safe even if the first attempt was applied, because
//! writing the same series, timestamp and value is idempotent.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use futures::future::join_all;
use tokio::time::Instant;
use tonic::Status;
use varve_model::{ErrorKind, Labels, TenantId};
use varve_relabel::relabel;
use varve_runtime::Backoff;
use varve_wire::remote_write::{RawRequest, TenantFingerprints};
use varve_wire::v1::{AppendRequest, AppendResponse, Refusal, SeriesGroupLimits};

use crate::cache::{Entry, ReferenceCache};
use crate::pending::{Origin, Pending};
use crate::plan::Route;
use crate::refusal::{Reason, Refusals};
use crate::senders::{Identity, Senders};
use crate::series_limits::ReachedLimits;
use crate::shard::Shards;
use crate::{AppendFuture, Limits, Metrics, Partitions, WriteError};

/// Maximum number of times that a batch is resent with labels for unknown references. A head that
/// keeps requesting labels is faulty.
const MAX_LABEL_RESENDS: u32 = 4;
/// Maximum backoff between attempts, unless the configured minimum is larger.
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// An encoded batch and the pending response to its first attempt.
type Attempt<'a> = (AppendRequest, AppendFuture<'a>);

/// The context for forwarding the batches of one request.
pub(crate) struct Forwarder<'a> {
    pub(crate) partitions: &'a dyn Partitions,
    pub(crate) references: &'a ReferenceCache,
    pub(crate) senders: &'a Senders,
    pub(crate) tenant: &'a TenantId,
    pub(crate) limits: &'a Limits,
    pub(crate) metrics: &'a Metrics,
    pub(crate) request: &'a RawRequest,
    pub(crate) fingerprints: &'a TenantFingerprints,
    pub(crate) generation: u32,
    pub(crate) shards: &'a Shards,
    /// The tenant's series limit for this request, or 0.
    pub(crate) max_series: u64,
    pub(crate) is_rule_result: bool,
    /// The part of `max_series` that only rule results may use.
    pub(crate) rule_reserve: u64,
    pub(crate) reached_limits: &'a ReachedLimits,
    pub(crate) out_of_order_window_ms: i64,
    pub(crate) deadline: Instant,
    pub(crate) min_backoff: Duration,
}

/// The combined result of a request's batches.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) samples: u64,
    pub(crate) histograms: u64,
    pub(crate) exemplars: u64,
    pub(crate) refusals: Refusals,
    /// The errors of partitions whose batches are not durable, retryable errors first.
    pub(crate) errors: Vec<WriteError>,
}

impl Forwarder<'_> {
    /// Sends all batches and waits for all responses.
    pub(crate) async fn forward(&self, batches: BTreeMap<Route, Vec<Pending>>) -> Outcome {
        // The planner creates a route together with its first batch.
        let requests: Vec<_> =
            batches.iter().map(|(route, batches)| self.encode(*route, &batches[0])).collect();
        let responses = self.partitions.append_all(requests.clone());
        let firsts = requests.into_iter().zip(responses);
        let sends = batches.into_iter().zip(firsts);
        let sends = sends.map(|((route, batches), first)| self.route(route, batches, first));
        let mut out = Outcome::default();
        for outcome in join_all(sends).await {
            out.samples += outcome.samples;
            out.histograms += outcome.histograms;
            out.exemplars += outcome.exemplars;
            out.refusals.merge(outcome.refusals);
            out.errors.extend(outcome.errors);
        }
        out.errors.sort_by_key(|e| e.kind() != ErrorKind::Unavailable);
        out
    }

    /// Sends the batches of one route in order. The order matters because the head keeps the first
    /// value that it receives for a timestamp.
    ///
    /// After a failure, the remaining batches are not sent. The sender will retry the whole
    /// request.
    async fn route(&self, route: Route, batches: Vec<Pending>, first: Attempt<'_>) -> Outcome {
        let (mut out, mut started) = (Outcome::default(), Some(first));
        for pending in batches {
            if let Err(e) = self.batch(route, pending, started.take(), &mut out).await {
                out.errors.push(e);
                break;
            }
        }
        out
    }

    /// Appends one batch, and resends it with labels if necessary. `started` is the batch's first
    /// attempt, if it has already started.
    async fn batch(
        &self,
        route: Route,
        mut pending: Pending,
        mut started: Option<Attempt<'_>>,
        out: &mut Outcome,
    ) -> Result<(), WriteError> {
        let (mut resends, partition) = (0, route.partition);
        loop {
            let attempt = started.take().unwrap_or_else(|| {
                let request = self.encode(route, &pending);
                (request.clone(), self.partitions.append(partition, request))
            });
            let response = tokio::select! {
                biased;
                response = self.append(attempt) => response?,
                () = self.partitions.wait_until_unreachable(partition) => {
                    let message = "this node cannot reach a majority of its replicas".to_owned();
                    return Err(WriteError::Unavailable { partition, message });
                }
            };
            if response.unknown.is_empty() {
                self.record_response(route, &pending, response, out);
                return Ok(());
            }
            resends += 1;
            if resends > MAX_LABEL_RESENDS {
                let message =
                    "the ingester keeps requesting labels that were already sent".to_owned();
                return Err(WriteError::Unavailable { partition, message });
            }
            self.metrics.unknown(response.unknown.len());
            self.restore_labels(partition, &mut pending, &response.unknown)?;
        }
    }

    fn encode(&self, route: Route, pending: &Pending) -> AppendRequest {
        let Route { partition, server, sender } = route;
        let ha_pair = sender.filter(|_| server != 0).and_then(|id| self.senders.pair(id));
        let (max_series, range_bits) = self.shards.share(partition, self.max_series);
        let (rule_reserve, _) = self.shards.share(partition, self.rule_reserve);
        let request = AppendRequest {
            partition,
            batch: pending.encoder.encode(),
            decoded_bytes: pending.bytes as u64,
            max_series,
            range_bits,
            max_series_per_metric: self.limits.max_series_per_metric,
            max_series_per_metric_overrides: self.metric_overrides(pending),
            series_groups: self.group_limits(pending),
            has_group_limits: self.limits.has_group_limits(),
            is_rule_result: self.is_rule_result,
            rule_reserve,
            out_of_order_window_ms: self.out_of_order_window_ms,
            tenant: self.tenant.to_string(),
            ha_server: server,
            ha_pair: ha_pair.unwrap_or(0),
            ..AppendRequest::default()
        };
        self.metrics.batch(request.batch.len(), pending.samples);
        request
    }

    /// Returns the entries of `max_series_per_metric_overrides` for the batch's new series.
    fn metric_overrides(&self, pending: &Pending) -> HashMap<String, u64> {
        let (all, mut needed) = (&self.limits.max_series_per_metric_overrides, HashMap::new());
        if all.is_empty() {
            return needed;
        }
        for labels in pending.new_series() {
            if let Some((name, limit)) = all.get_key_value(labels.metric_name())
                && !needed.contains_key(name)
            {
                needed.insert(name.clone(), *limit);
            }
        }
        needed
    }

    /// Returns the limits of `series_groups`, with the overrides for the batch's new series.
    fn group_limits(&self, pending: &Pending) -> Vec<SeriesGroupLimits> {
        let limited = self.limits.series_groups.iter().filter(|grouping| grouping.has_limit());
        limited.map(|grouping| grouping.limits_for(pending.new_series())).collect()
    }

    /// Waits for the response to an append, and retries transient errors until the request's
    /// deadline.
    async fn append(&self, (request, first): Attempt<'_>) -> Result<AppendResponse, WriteError> {
        let partition = request.partition;
        let mut call: AppendFuture<'_> = first;
        let mut backoff = Backoff::new(self.min_backoff, MAX_BACKOFF.max(self.min_backoff));
        loop {
            let status = match tokio::time::timeout_at(self.deadline, call).await {
                Ok(Ok(response)) => return Ok(response),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("the request timed out"),
            };
            let message = status.message().to_owned();
            let kind = varve_wire::status::kind(&status);
            if !kind.is_retryable() {
                return Err(WriteError::Failed { partition, message, kind });
            }
            let delay = backoff.next_delay();
            if Instant::now() + delay >= self.deadline {
                return Err(WriteError::Unavailable { partition, message });
            }
            self.metrics.retried();
            tokio::time::sleep(delay).await;
            call = self.partitions.append(partition, request.clone());
        }
    }

    /// Replaces series references with labels, for the series that the head reported as unknown.
    /// `unknown` holds their positions in the batch.
    fn restore_labels(
        &self,
        partition: u32,
        pending: &mut Pending,
        unknown: &[u32],
    ) -> Result<(), WriteError> {
        let ordinals: BTreeSet<u32> = unknown
            .iter()
            .filter_map(|i| pending.origins.get(*i as usize))
            .map(|o| o.ordinal)
            .collect();
        let labels_by_ordinal = self.request.labels(self.fingerprints, &ordinals)?;
        let failed = |message| WriteError::Failed { partition, message, kind: ErrorKind::Internal };
        let (mut restored, mut fingerprints) = (Vec::new(), Vec::new());
        for position in unknown.iter().map(|position| *position as usize) {
            let origin = pending.origins.get(position);
            let labels = origin.and_then(|origin| {
                let mut pairs = labels_by_ordinal.get(&origin.ordinal)?.clone();
                Identity::extract(self.tenant, &mut pairs, &self.limits.ha_replica_labels);
                relabel(&Labels::from_pairs(pairs).ok()?, &self.limits.write_relabel_configs)
            });
            let Some((origin, labels)) = origin.zip(labels) else {
                return Err(failed(format!(
                    "the ingester requested the labels of series {position}, but they are not in \
                     the write request"
                )));
            };
            restored.push((position, labels));
            fingerprints.push(origin.fingerprint);
        }
        self.references.remove(&fingerprints);
        pending.set_labels(restored).map_err(|e| failed(format!("failed to add labels: {e}")))
    }

    /// Adds a response to the outcome and caches the new references.
    fn record_response(
        &self,
        route: Route,
        pending: &Pending,
        r: AppendResponse,
        out: &mut Outcome,
    ) {
        out.samples += r.samples;
        out.histograms += r.histograms;
        out.exemplars += r.exemplars;
        if let (Ok(partition), Some(sender)) = (u16::try_from(route.partition), route.sender) {
            let entries = pending.references_to_cache(&r.references).map(|(origin, reference)| {
                let (generation, Origin { metadata, rank, .. }) = (self.generation, *origin);
                let entry = Entry { reference, metadata, rank, partition, sender, generation };
                (origin.fingerprint, entry)
            });
            self.references.insert(&Vec::from_iter(entries));
        }
        self.reached_limits.record(self.tenant, &r.refusals);
        for refusal in &r.refusals {
            self.refuse(refusal, pending, out);
        }
    }

    fn refuse(&self, refusal: &Refusal, pending: &Pending, out: &mut Outcome) {
        let reason = Reason::from_proto(refusal.reason);
        let is_whole_series = matches!(
            reason,
            Reason::SeriesLimit
                | Reason::MetricSeriesLimit
                | Reason::GroupSeriesLimit
                | Reason::MemoryLimit
        );
        let time = (!is_whole_series).then_some(refusal.timestamp);
        let (index, count) = (refusal.series as usize, u64::from(refusal.count));
        let position = (pending.origins.get(index).map(|o| o.ordinal), time);
        out.refusals.add(reason, count, position, || refusal.detail.clone());
        if reason == Reason::ExemplarTooOld {
            out.refusals.mark_exemplars(reason, count);
        } else if is_whole_series && let Some(origin) = pending.origins.get(index) {
            out.refusals.mark_exemplars(reason, count.min(origin.exemplars.into()));
        }
    }
}
