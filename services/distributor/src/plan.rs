//! Planning turns a write request into batches for partitions.
//!
//! The request is processed in groups of series. A group is hashed, then looked up in the reference
//! cache, and then each series is validated and added to its partition's batch. If the series'
//! reference is cached, the batch contains the reference instead of the labels. Series from
//! different HA replicas go into separate batches.

use std::collections::{BTreeMap, HashSet};

use varve_model::{Deletion, Labels, Metadata, MetricType, TenantId};
use varve_relabel::relabel;
use varve_wire::batch::{Samples, SeriesId};
use varve_wire::remote_write::{Budget, DecodeError, RawRequest, RawSeries, TenantFingerprints};

use crate::Limits;
use crate::cache::{Entry, MetadataTag, NO_METADATA, ReferenceCache, metadata_tag};
use crate::pending::{METADATA_BYTES, Origin, Pending, ROUTE_BYTES, series_bytes};
use crate::progress;
use crate::refusal::{Reason, Refusals};
use crate::senders::{Identity, RequestSenderStats, SenderList, Senders};
use crate::shard::Shards;
use crate::validate::{self, TimeBounds};

/// Approximate decoded size at which a batch is closed, so that gRPC messages and the memory of an
/// append stay bounded regardless of the request size.
const BATCH_BYTES: usize = 4 << 20;

/// The context for planning one request.
pub(crate) struct Planner<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) limits: &'a Limits,
    pub(crate) generation: u32,
    pub(crate) shards: &'a Shards,
    pub(crate) references: &'a ReferenceCache,
    pub(crate) senders: &'a Senders,
    /// A snapshot of the registered senders, taken when the request arrived.
    pub(crate) known_senders: SenderList,
    /// Whether the request comes from a rule or a push. Only the replica of such a series matters.
    pub(crate) is_internal: bool,
    /// The deletions whose samples are dropped.
    pub(crate) deleted: &'a [Deletion],
    pub(crate) now_ms: i64,
    pub(crate) fingerprints: &'a TenantFingerprints,
    pub(crate) times: TimeBounds,
}

/// The batches of a request, and the samples that validation refused.
#[derive(Default)]
pub(crate) struct Plan {
    /// Number of float and histogram samples in the request, including refused ones.
    pub(crate) received: u64,
    /// The batches of each route, in sending order.
    pub(crate) batches: BTreeMap<Route, Vec<Pending>>,
    pub(crate) refusals: Refusals,
    /// Numbers of reference cache misses and hits.
    pub(crate) lookups: [u64; 2],
    /// Per-sender statistics of the request.
    pub(crate) sender_stats: RequestSenderStats,
    /// Numbers of float samples, histograms and exemplars that relabeling dropped.
    pub(crate) dropped: [u64; 3],
    /// The cache entries for the current group's new series that relabeling dropped.
    dropped_entries: Vec<(u128, Entry)>,
    /// The remote write 2.0 metadata that is already in this request's batches. Each item is a
    /// partition, a metric family name and a metadata fingerprint.
    sent_metadata: HashSet<(u32, String, u64)>,
}

/// The key by which batches are grouped: the destination partition and the sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) partition: u32,
    /// Hash of the sending HA replica's name, or 0 if the sender has no replica label.
    pub(crate) server: u64,
    /// The sender's ID, or `None` if the sender is not registered or the batch holds only
    /// metadata.
    pub(crate) sender: Option<u16>,
}

/// The destination of a series that is forwarded.
struct Destination {
    id: SeriesId,
    route: Route,
    /// The [`progress::rank`] of the series.
    rank: u8,
    /// The tag of the metadata that was last sent with the series.
    metadata: MetadataTag,
}

impl Planner<'_> {
    /// Decodes and validates the whole request and builds its batches.
    ///
    /// # Errors
    /// Fails if the request is malformed or too large. The caller must then not forward any part of
    /// the request.
    pub(crate) fn plan(&self, request: &RawRequest) -> Result<Plan, DecodeError> {
        let mut plan = Plan::default();
        let families = request.walk(self.fingerprints, |first, group, budget| {
            let fingerprints = group.iter().map(|raw| raw.fingerprint);
            let entries = self.references.get_group(fingerprints, self.generation);
            for ((ordinal, raw), entry) in (first..).zip(group).zip(&entries) {
                plan.received += raw.samples() as u64;
                if raw.samples() == 0 && raw.exemplars.is_empty() && raw.metadata.is_none() {
                    continue;
                }
                // A concurrent request may have registered the sender of an entry.
                let entry = entry.as_ref().filter(|entry| {
                    raw.error.is_none()
                        && usize::from(entry.sender) < self.known_senders.len()
                        && !self.may_be_deleted(raw)
                });
                let destination = match entry {
                    Some(entry) => self.route_cached(&mut plan, raw, entry, budget)?,
                    None => self.route_new(&mut plan, (ordinal, raw), budget)?,
                };
                if let Some(destination) = destination {
                    if let SeriesId::New(labels) = &destination.id {
                        self.remove_deleted(labels, raw);
                    }
                    plan.lookups[usize::from(entry.is_some())] += 1;
                    let routes = plan.batches.len();
                    self.series(&mut plan, (ordinal, raw), destination, budget)?;
                    // Every series may have its own replica label, and thus its own route.
                    if plan.batches.len() > routes {
                        budget.charge(ROUTE_BYTES)?;
                    }
                }
            }
            self.references.insert(&std::mem::take(&mut plan.dropped_entries));
            Ok(())
        })?;
        for (family, metadata) in families {
            let hash = Labels::from_pairs([("__name__", &family)]).map_or(0, |l| l.hash64());
            let partition = self.shards.of_hash(hash);
            let route = Route { partition, server: 0, sender: None };
            self.metadata(&mut plan, route, &family, metadata);
        }
        Ok(plan)
    }

    /// Returns whether a deletion covers the time of a sample. The labels are then needed.
    #[inline]
    fn may_be_deleted(&self, raw: &RawSeries<'_>) -> bool {
        let times =
            || raw.floats.iter().map(|s| s.time).chain(raw.histograms.iter().map(|h| h.time));
        self.deleted.iter().any(|deletion| times().any(|time| deletion.range.contains(time)))
    }

    fn remove_deleted(&self, labels: &Labels, raw: &mut RawSeries<'_>) {
        let matching = self.deleted.iter().filter(|deletion| {
            varve_runtime::block_if_costly(deletion.cost(labels), || deletion.matches(labels))
        });
        for deletion in matching {
            raw.floats.retain(|sample| !deletion.range.contains(sample.time));
            raw.histograms.retain(|sample| !deletion.range.contains(sample.time));
            raw.exemplars.retain(|exemplar| !deletion.range.contains(exemplar.time));
        }
    }

    /// Returns the destination of a cached series, or `None` if relabeling drops the series.
    #[inline]
    fn route_cached(
        &self,
        plan: &mut Plan,
        raw: &RawSeries<'_>,
        entry: &Entry,
        budget: &mut Budget,
    ) -> Result<Option<Destination>, DecodeError> {
        let newest = newest_time(raw, self.times.newest);
        plan.sender_stats.add(entry.sender, raw.samples() as u64, newest);
        if entry.is_dropped() {
            plan.count_dropped(raw);
            return Ok(None);
        }
        let Entry { reference, metadata, rank, partition, sender: number, .. } = *entry;
        let sender = &self.known_senders[usize::from(number)];
        if sender.samples_rank(rank)
            && let Ok(pairs) = raw.labels(budget)?
        {
            let id = progress::series_id(&pairs, &self.limits.ha_replica_labels);
            self.record_progress(plan, number, id, raw);
        }
        let (partition, server) = (u32::from(partition), sender.server);
        let route = Route { partition, server, sender: Some(number) };
        Ok(Some(Destination { id: SeriesId::Known(reference), route, rank, metadata }))
    }

    /// Parses, validates and relabels a series that is not cached. Returns `None` if the series is
    /// refused or dropped.
    #[inline(never)]
    fn route_new(
        &self,
        plan: &mut Plan,
        (ordinal, raw): (u32, &RawSeries<'_>),
        budget: &mut Budget,
    ) -> Result<Option<Destination>, DecodeError> {
        let mut pairs = match raw.labels(budget)? {
            Ok(pairs) => pairs,
            Err(fault) => {
                plan.refuse((ordinal, raw), Reason::InvalidLabels, format!("series {fault}"));
                return Ok(None);
            }
        };
        let progress_id = progress::series_id(&pairs, &self.limits.ha_replica_labels);
        let mut identity =
            Identity::extract(self.tenant, &mut pairs, &self.limits.ha_replica_labels);
        if self.is_internal {
            (identity.cluster, identity.prometheus) = Default::default();
        }
        let labels = validate::labels(&pairs, self.limits);
        let sender = match labels {
            Ok(_) => self.senders.register(&identity, self.limits.max_senders, self.now_ms),
            Err(_) => self.senders.find(&identity),
        };
        if let Some(sender) = sender {
            let newest = newest_time(raw, self.times.newest);
            plan.sender_stats.add(sender, raw.samples() as u64, newest);
        }
        let labels = match labels {
            Ok(labels) => relabel(&labels, &self.limits.write_relabel_configs),
            Err((reason, detail)) => {
                plan.refuse((ordinal, raw), reason, detail);
                return Ok(None);
            }
        };
        let Some(labels) = labels else {
            let entry = sender.map(|sender| Entry::dropped(sender, self.generation));
            plan.dropped_entries.extend(entry.map(|entry| (raw.fingerprint, entry)));
            plan.count_dropped(raw);
            return Ok(None);
        };
        if let Some(sender) = sender {
            self.record_progress(plan, sender, progress_id, raw);
        }
        let route = Route { partition: self.shards.of(&labels), server: identity.server(), sender };
        let (id, rank) = (SeriesId::New(labels), progress::rank(progress_id));
        Ok(Some(Destination { id, route, rank, metadata: NO_METADATA }))
    }

    fn record_progress(&self, plan: &mut Plan, sender: u16, id: u64, raw: &RawSeries<'_>) {
        let observed = progress::observe(id, raw, self.times.newest);
        plan.sender_stats.progress.extend(observed.map(|observed| (sender, observed)));
    }

    /// Validates the samples, exemplars and metadata of a series, and adds them to a batch.
    #[inline]
    fn series(
        &self,
        plan: &mut Plan,
        (ordinal, raw): (u32, &mut RawSeries<'_>),
        Destination { id, route, rank, metadata: sent_metadata }: Destination,
        budget: &mut Budget,
    ) -> Result<(), DecodeError> {
        let mut metadata = NO_METADATA;
        if let Some(m) = raw.metadata.filter(|m| metadata_tag(m.fingerprint) != sent_metadata) {
            metadata = metadata_tag(m.fingerprint);
            let name = raw.metric_name();
            // The labels of a cached series are not reserved, but its name is copied here.
            budget.reserve(name.len())?;
            let family = family(&String::from_utf8_lossy(name), m.kind).to_owned();
            if plan.sent_metadata.insert((route.partition, family.clone(), m.fingerprint)) {
                // Many families can refer to the same long symbol.
                budget.charge(METADATA_BYTES + family.len() + m.help.len() + m.unit.len())?;
                self.metadata(plan, route, &family, m.to_metadata());
            }
        }
        let (times, refusals) = (&self.times, &mut plan.refusals);
        validate::floats(&mut raw.floats, times, ordinal, refusals);
        let (mut histograms, mut exemplars) = (Samples::default(), Vec::new());
        if !raw.histograms.is_empty() {
            histograms =
                validate::histograms(&mut raw.histograms, times, self.limits, ordinal, refusals);
        }
        if !raw.exemplars.is_empty() {
            exemplars = validate::exemplars(&mut raw.exemplars, times, ordinal, refusals);
        }
        if raw.floats.is_empty() && histograms.is_empty() && exemplars.is_empty() {
            return Ok(());
        }
        budget.charge(series_bytes(&id))?;
        let (fingerprint, count) = (raw.fingerprint, exemplars.len() as u32);
        let origin = Origin { ordinal, fingerprint, metadata, rank, exemplars: count };
        plan.pending(self.tenant, route).push((id, origin), &raw.floats, &histograms, &exemplars);
        Ok(())
    }

    fn metadata(&self, plan: &mut Plan, route: Route, family: &str, metadata: Metadata) {
        match validate::metadata(family, metadata, self.limits) {
            Ok(metadata) => plan.pending(self.tenant, route).push_metadata(family, &metadata),
            Err(detail) => {
                plan.refusals.add(Reason::InvalidMetadata, 1, (None, None), || detail);
            }
        }
    }
}

impl Plan {
    /// Refuses all samples and exemplars of a series.
    fn refuse(&mut self, (ordinal, raw): (u32, &RawSeries<'_>), reason: Reason, detail: String) {
        let exemplars = raw.exemplars.len() as u64;
        let count = raw.samples() as u64 + exemplars;
        self.refusals.add(reason, count, (Some(ordinal), first_time(raw)), || detail);
        self.refusals.mark_exemplars(reason, exemplars);
    }

    fn count_dropped(&mut self, raw: &RawSeries<'_>) {
        let [samples, histograms, exemplars] = &mut self.dropped;
        *samples += raw.floats.len() as u64;
        *histograms += raw.histograms.len() as u64;
        *exemplars += raw.exemplars.len() as u64;
    }

    /// Returns the route's open batch, starting a new one if the last is full.
    fn pending(&mut self, tenant: &TenantId, route: Route) -> &mut Pending {
        let batches = self.batches.entry(route).or_default();
        if batches.last().is_none_or(|p| p.bytes >= BATCH_BYTES) {
            // Most routes have one batch.
            batches.reserve_exact(1);
            batches.push(Pending::new(tenant.clone()));
        }
        let last = batches.len() - 1;
        &mut batches[last]
    }
}

/// Returns the newest sample timestamp that is at most `limit`, or 0 if there is none.
fn newest_time(raw: &RawSeries<'_>, limit: i64) -> i64 {
    let histograms = raw.histograms.iter().map(|h| h.time);
    raw.floats.iter().map(|s| s.time).chain(histograms).filter(|t| *t <= limit).max().unwrap_or(0)
}

fn first_time(raw: &RawSeries<'_>) -> Option<i64> {
    let float = raw.floats.first().map(|s| s.time);
    float.or_else(|| raw.histograms.first().map(|h| h.time))
}

/// Returns the family name of a metric. A classic histogram or summary consists of several metrics
/// in one family.
fn family(metric: &str, kind: MetricType) -> &str {
    let suffixes: &[&str] = match kind {
        MetricType::Histogram => &["_bucket", "_count", "_sum"],
        MetricType::GaugeHistogram => &["_bucket", "_gcount", "_gsum", "_count", "_sum"],
        MetricType::Summary => &["_count", "_sum"],
        _ => &[],
    };
    suffixes.iter().find_map(|s| metric.strip_suffix(s)).unwrap_or(metric)
}
