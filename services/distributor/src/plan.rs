//! From a request to what each partition is sent: every series is validated,
//! replaced by its reference when it is known, and put into the batch of its
//! partition. What different HA servers send travels apart.

use std::collections::{BTreeMap, HashSet};

use varve_model::{Labels, Metadata, MetricType, TenantId};
use varve_relabel::relabel;
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};
use varve_wire::remote_write::{DecodeError, RawRequest, RawSeries, TenantFingerprints};

use crate::Limits;
use crate::cache::{Entry, References};
use crate::refusal::{Reason, Refusals};
use crate::senders::{Brought, Identity, Numbered, Senders};
use crate::shard::Shards;
use crate::validate::{self, Times};

/// A batch is closed when it is about this long before compression, so that
/// no message between processes grows with the request.
const BATCH_BYTES: usize = 4 << 20;

/// What is needed to plan one request.
pub(crate) struct Planner<'a> {
    pub(crate) tenant: &'a TenantId,
    pub(crate) limits: &'a Limits,
    pub(crate) generation: u32,
    pub(crate) shards: &'a Shards,
    pub(crate) references: &'a References,
    pub(crate) senders: &'a Senders,
    /// Those that had a number when the request came.
    pub(crate) known_senders: Numbered,
    pub(crate) fingerprints: &'a TenantFingerprints,
    pub(crate) times: Times,
}

/// What is to be sent where, and what was refused already.
#[derive(Default)]
pub(crate) struct Plan {
    /// Samples of either kind in the request, refused ones included.
    pub(crate) received: u64,
    /// Batches in order.
    pub(crate) batches: BTreeMap<Route, Vec<Pending>>,
    pub(crate) refusals: Refusals,
    /// Series whose reference was not known, and was.
    pub(crate) lookups: [u64; 2],
    /// What came of each sender.
    pub(crate) brought: Brought,
    /// Samples, histograms and exemplars that relabelling leaves out.
    pub(crate) left_out: [u64; 3],
    /// What 2.0 series say of their families and is in this request's batches
    /// already: partition, family, fingerprint.
    said: HashSet<(u32, String, u64)>,
}

/// Where a batch goes, and from whom.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Route {
    pub(crate) partition: u32,
    /// The hash of the HA server's name that sends it; 0 = it is none.
    pub(crate) server: u64,
    /// The sender's number, if there was one left.
    pub(crate) sender: Option<u16>,
}

/// One batch and where its series came from.
pub(crate) struct Pending {
    pub(crate) batch: WriteBatch,
    /// As long as the batch's series.
    pub(crate) origins: Vec<Origin>,
    bytes: usize,
}

/// Where a series of a batch came from.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    /// Its position in the request.
    pub(crate) ordinal: u32,
    pub(crate) fingerprint: u128,
    /// What it says of its family; 0 = nothing, or what it said before.
    pub(crate) metadata: u64,
}

impl Planner<'_> {
    /// Reads the whole request.
    ///
    /// # Errors
    /// When it is malformed or too large; nothing is to be sent then.
    pub(crate) fn plan(&self, request: &RawRequest) -> Result<Plan, DecodeError> {
        let mut plan = Plan::default();
        let families = request.walk(self.fingerprints, |ordinal, raw, budget| {
            let samples = raw.samples() as u64;
            plan.received += samples;
            let known = match raw.fault {
                None => self.references.get(raw.fingerprint, self.generation),
                Some(_) => None,
            };
            let count = samples + raw.exemplars.len() as u64;
            if count == 0 && raw.metadata.is_none() {
                return Ok(());
            }
            let newest = newest_time(raw, self.times.newest);
            let (id, route) = match known {
                Some(entry) => {
                    plan.brought.add(entry.sender, samples, newest);
                    if entry.is_left_out() {
                        plan.leave_out(raw);
                        return Ok(());
                    }
                    let sender = self.known_senders.get(usize::from(entry.sender));
                    let server = sender.map_or(0, |sender| sender.server);
                    let (partition, sender) = (u32::from(entry.partition), Some(entry.sender));
                    (SeriesId::Known(entry.reference), Route { partition, server, sender })
                }
                None => {
                    let (mut server, mut sender) = (0, None);
                    let labels = match raw.labels(budget)? {
                        Ok(mut pairs) => {
                            let replica_labels = &self.limits.ha_replica_labels;
                            let identity = Identity::take(self.tenant, &mut pairs, replica_labels);
                            (server, sender) = (identity.server(), self.senders.number(&identity));
                            validate::labels(&pairs, self.limits)
                        }
                        Err(fault) => Err((Reason::InvalidLabels, format!("series {fault}"))),
                    };
                    if let Some(sender) = sender {
                        plan.brought.add(sender, samples, newest);
                    }
                    let rules = &self.limits.write_relabel_configs;
                    match labels.map(|labels| relabel(&labels, rules)) {
                        Ok(Some(labels)) => {
                            let partition = self.shards.of(&labels);
                            (SeriesId::New(labels), Route { partition, server, sender })
                        }
                        Ok(None) => {
                            if let Some(sender) = sender {
                                let entry = Entry::left_out(sender, self.generation);
                                self.references.insert(raw.fingerprint, entry);
                            }
                            plan.leave_out(raw);
                            return Ok(());
                        }
                        Err((reason, detail)) => {
                            let time = first_time(raw);
                            plan.refusals.add(reason, count, (Some(ordinal), time), || detail);
                            return Ok(());
                        }
                    }
                }
            };
            plan.lookups[usize::from(known.is_some())] += 1;
            self.series(&mut plan, ordinal, raw, (id, route), known);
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

    fn series(
        &self,
        plan: &mut Plan,
        ordinal: u32,
        raw: &mut RawSeries<'_>,
        (id, route): (SeriesId, Route),
        known: Option<Entry>,
    ) {
        let said = known.map_or(0, |k| k.metadata);
        let mut metadata = 0;
        if let Some(m) = raw.metadata.filter(|m| m.fingerprint != said) {
            metadata = m.fingerprint;
            let family = family(&String::from_utf8_lossy(raw.metric_name()), m.kind).to_owned();
            if plan.said.insert((route.partition, family.clone(), metadata)) {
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
            return;
        }
        let origin = Origin { ordinal, fingerprint: raw.fingerprint, metadata };
        plan.pending(self.tenant, route).push(series, origin);
    }

    fn metadata(&self, plan: &mut Plan, route: Route, family: &str, metadata: Metadata) {
        match validate::metadata(family, metadata, self.limits) {
            Ok(metadata) => {
                let pending = plan.pending(self.tenant, route);
                pending.bytes += family.len() + metadata.help.len() + metadata.unit.len() + 4;
                pending.batch.metadata.push((family.to_owned(), metadata));
            }
            Err(detail) => {
                plan.refusals.add(Reason::InvalidMetadata, 1, (None, None), || detail);
            }
        }
    }
}

impl Plan {
    fn leave_out(&mut self, raw: &RawSeries<'_>) {
        let [samples, histograms, exemplars] = &mut self.left_out;
        *samples += raw.floats.len() as u64;
        *histograms += raw.histograms.len() as u64;
        *exemplars += raw.exemplars.len() as u64;
    }

    /// The batch of a route that has room.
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
    fn push(&mut self, series: BatchSeries, origin: Origin) {
        let labels = match &series.id {
            SeriesId::New(labels) => labels.as_bytes().len(),
            SeriesId::Known(_) => 4,
        };
        let exemplars: usize =
            series.exemplars.iter().map(|e| e.labels.as_bytes().len() + 16).sum();
        let histograms: usize = series.histograms.iter().map(|s| s.value.memory() + 24).sum();
        let samples = 20 * series.floats.len() + histograms;
        self.bytes += 4 + labels + samples + exemplars;
        self.batch.series.push(series);
        self.origins.push(origin);
    }
}

/// Of the samples that are not too far in the future.
fn newest_time(raw: &RawSeries<'_>, limit: i64) -> i64 {
    let histograms = raw.histograms.iter().map(|h| h.time);
    raw.floats.iter().map(|s| s.time).chain(histograms).filter(|t| *t <= limit).max().unwrap_or(0)
}

fn first_time(raw: &RawSeries<'_>) -> Option<i64> {
    let float = raw.floats.first().map(|s| s.time);
    float.or_else(|| raw.histograms.first().map(|h| h.time))
}

/// The family that a metric belongs to: classic histograms and summaries are
/// several metrics of one family.
fn family(metric: &str, kind: MetricType) -> &str {
    let suffixes: &[&str] = match kind {
        MetricType::Histogram => &["_bucket", "_count", "_sum"],
        MetricType::GaugeHistogram => &["_bucket", "_gcount", "_gsum", "_count", "_sum"],
        MetricType::Summary => &["_count", "_sum"],
        _ => &[],
    };
    suffixes.iter().find_map(|s| metric.strip_suffix(s)).unwrap_or(metric)
}
