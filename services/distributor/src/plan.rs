//! Planning turns a write request into batches for partitions.
//!
//! Each series is validated and added to its partition's batch. If the series' reference is cached,
//! the batch contains the reference instead of the labels. Series from different HA replicas go
//! into separate batches.

use std::collections::{BTreeMap, HashSet};

use varve_model::{Labels, Metadata, MetricType, TenantId};
use varve_relabel::relabel;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::remote_write::{Budget, DecodeError, RawRequest, RawSeries, TenantFingerprints};

use crate::Limits;
use crate::cache::{Entry, MetadataTag, NO_METADATA, ReferenceCache, metadata_tag};
use crate::progress;
use crate::refusal::{Reason, Refusals};
use crate::senders::{Identity, RequestSenderStats, SenderList, Senders};
use crate::shard::Shards;
use crate::validate::{self, TimeBounds};

/// Approximate decoded size at which a batch is closed, so that gRPC messages and the memory of an
/// append stay bounded regardless of the request size.
const BATCH_BYTES: usize = 4 << 20;
/// Memory of a series in a batch without its labels and samples, including spare capacity.
const SERIES_BYTES: usize = (size_of::<BatchSeries>() + size_of::<Origin>()) * 3 / 2;
/// Memory of the metadata of a metric family in a batch, without its text.
const METADATA_BYTES: usize = 2 * size_of::<(String, Metadata)>();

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

/// A batch that is waiting to be sent, with the origin of each series.
pub(crate) struct Pending {
    pub(crate) batch: WriteBatch,
    /// One entry per series of the batch.
    pub(crate) origins: Vec<Origin>,
    /// Approximate memory of the decoded batch.
    pub(crate) bytes: usize,
}

/// The link from a series in a batch back to the series in the write request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// The index of the series in the request.
    pub(crate) ordinal: u32,
    pub(crate) fingerprint: u128,
    /// The tag of the series' metadata, unless the metadata is absent or unchanged.
    pub(crate) metadata: MetadataTag,
    /// The [`progress::rank`] of the series.
    pub(crate) rank: u8,
}

impl Planner<'_> {
    /// Decodes and validates the whole request and builds its batches.
    ///
    /// # Errors
    /// Fails if the request is malformed or too large. The caller must then not forward any part of
    /// the request.
    pub(crate) fn plan(&self, request: &RawRequest) -> Result<Plan, DecodeError> {
        let mut plan = Plan::default();
        let mut references = self.references.lookups(self.generation);
        let families = request.walk(self.fingerprints, |ordinal, raw, budget| {
            let samples = raw.samples() as u64;
            plan.received += samples;
            let cached = match raw.error {
                None => references.get(raw.fingerprint),
                Some(_) => None,
            };
            // A concurrent request may have registered the sender of an entry.
            let cached =
                cached.filter(|entry| usize::from(entry.sender) < self.known_senders.len());
            let count = samples + raw.exemplars.len() as u64;
            if count == 0 && raw.metadata.is_none() {
                return Ok(());
            }
            let newest = newest_time(raw, self.times.newest);
            // The ID is needed only for new series and for the series whose progress is sampled.
            let mut progress_id = None;
            let (id, route) = match cached {
                Some(entry) => {
                    plan.sender_stats.add(entry.sender, samples, newest);
                    if entry.is_dropped() {
                        plan.count_dropped(raw);
                        return Ok(());
                    }
                    let sender = &self.known_senders[usize::from(entry.sender)];
                    let server = sender.server;
                    if sender.samples_rank(entry.rank) {
                        progress_id = raw.labels(budget)?.ok().as_deref().map(progress::series_id);
                    }
                    let (partition, sender) = (u32::from(entry.partition), Some(entry.sender));
                    (SeriesId::Known(entry.reference), Route { partition, server, sender })
                }
                None => {
                    let (mut server, mut sender) = (0, None);
                    let labels = match raw.labels(budget)? {
                        Ok(mut pairs) => {
                            progress_id = Some(progress::series_id(&pairs));
                            let replica_labels = &self.limits.ha_replica_labels;
                            let mut identity =
                                Identity::extract(self.tenant, &mut pairs, replica_labels);
                            if self.is_internal {
                                (identity.cluster, identity.prometheus) = Default::default();
                            }
                            let labels = validate::labels(&pairs, self.limits);
                            let limit = self.limits.max_senders;
                            server = identity.server();
                            sender = match labels {
                                Ok(_) => self.senders.register(&identity, limit, self.now_ms),
                                Err(_) => self.senders.find(&identity),
                            };
                            labels
                        }
                        Err(fault) => Err((Reason::InvalidLabels, format!("series {fault}"))),
                    };
                    if let Some(sender) = sender {
                        plan.sender_stats.add(sender, samples, newest);
                    }
                    let rules = &self.limits.write_relabel_configs;
                    match labels.map(|labels| relabel(&labels, rules)) {
                        Ok(Some(labels)) => {
                            let partition = self.shards.of(&labels);
                            (SeriesId::New(labels), Route { partition, server, sender })
                        }
                        Ok(None) => {
                            if let Some(sender) = sender {
                                let entry = Entry::dropped(sender, self.generation);
                                self.references.insert(raw.fingerprint, entry);
                            }
                            plan.count_dropped(raw);
                            return Ok(());
                        }
                        Err((reason, detail)) => {
                            let time = first_time(raw);
                            plan.refusals.add(reason, count, (Some(ordinal), time), || detail);
                            plan.refusals.mark_exemplars(reason, count - samples);
                            return Ok(());
                        }
                    }
                }
            };
            plan.lookups[usize::from(cached.is_some())] += 1;
            if let Some((sender, id)) = route.sender.zip(progress_id) {
                let observed = progress::observe(id, raw, self.times.newest);
                plan.sender_stats.progress.extend(observed.map(|observed| (sender, observed)));
            }
            let rank = progress_id.map(progress::rank).or(cached.map(|entry| entry.rank));
            self.series(&mut plan, (ordinal, rank.unwrap_or(0)), raw, (id, route), cached, budget)
        })?;
        for (family, metadata) in families {
            let hash = Labels::from_pairs([("__name__", &family)]).map_or(0, |l| l.hash64());
            let partition = self.shards.of_hash(hash);
            let route = Route { partition, server: 0, sender: None };
            self.metadata(&mut plan, route, &family, metadata);
        }
        Ok(plan)
    }

    fn series(
        &self,
        plan: &mut Plan,
        (ordinal, rank): (u32, u8),
        raw: &mut RawSeries<'_>,
        (id, route): (SeriesId, Route),
        cached: Option<Entry>,
        budget: &mut Budget,
    ) -> Result<(), DecodeError> {
        let cached_metadata = cached.map_or(NO_METADATA, |k| k.metadata);
        let mut metadata = NO_METADATA;
        if let Some(m) = raw.metadata.filter(|m| metadata_tag(m.fingerprint) != cached_metadata) {
            metadata = metadata_tag(m.fingerprint);
            // The labels of a cached series are not reserved, but its name is copied here.
            budget.reserve(raw.metric_name().len())?;
            let family = family(&String::from_utf8_lossy(raw.metric_name()), m.kind).to_owned();
            if plan.sent_metadata.insert((route.partition, family.clone(), m.fingerprint)) {
                // Many families can refer to the same long symbol.
                budget.charge(METADATA_BYTES + family.len() + m.help.len() + m.unit.len())?;
                self.metadata(plan, route, &family, m.to_metadata());
            }
        }
        let refusals = &mut plan.refusals;
        let floats = std::mem::take(&mut raw.floats);
        let floats = validate::floats(floats, &self.times, ordinal, refusals);
        let histograms = &mut raw.histograms;
        let histograms =
            validate::histograms(histograms, &self.times, self.limits, ordinal, refusals);
        let exemplars = validate::exemplars(&mut raw.exemplars, &self.times, ordinal, refusals);
        let series = BatchSeries { id, floats, histograms, exemplars };
        if series.is_empty() {
            return Ok(());
        }
        budget.charge(SERIES_BYTES)?;
        let origin = Origin { ordinal, fingerprint: raw.fingerprint, metadata, rank };
        plan.pending(self.tenant, route).push(series, origin);
        Ok(())
    }

    fn metadata(&self, plan: &mut Plan, route: Route, family: &str, metadata: Metadata) {
        match validate::metadata(family, metadata, self.limits) {
            Ok(metadata) => {
                let pending = plan.pending(self.tenant, route);
                pending.bytes +=
                    METADATA_BYTES + family.len() + metadata.help.len() + metadata.unit.len();
                pending.batch.metadata.push((family.to_owned(), metadata));
            }
            Err(detail) => {
                plan.refusals.add(Reason::InvalidMetadata, 1, (None, None), || detail);
            }
        }
    }
}

impl Plan {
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
            let batch = WriteBatch::new(tenant.clone());
            batches.push(Pending { batch, origins: Vec::new(), bytes: 0 });
        }
        let last = batches.len() - 1;
        &mut batches[last]
    }
}

impl Pending {
    /// Returns the labels of the series that are sent without a reference.
    pub(crate) fn new_series(&self) -> impl Iterator<Item = &Labels> {
        self.batch.series.iter().filter_map(|series| match &series.id {
            SeriesId::New(labels) => Some(labels),
            SeriesId::Known(_) => None,
        })
    }

    fn push(&mut self, series: BatchSeries, origin: Origin) {
        let labels = match &series.id {
            SeriesId::New(labels) => labels.as_bytes().len(),
            SeriesId::Known(_) => 0,
        };
        let exemplars: usize =
            series.exemplars.iter().map(|e| e.labels.as_bytes().len() + size_of_val(e)).sum();
        let histograms: usize = series.histograms.iter().map(|s| s.value.memory() + 24).sum();
        let samples = size_of_val(&series.floats[..]) + histograms;
        self.bytes += size_of::<BatchSeries>() + labels + samples + exemplars;
        self.batch.series.push(series);
        self.origins.push(origin);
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
