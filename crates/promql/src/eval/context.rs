//! The evaluation context shared by the operators of a query: series source, memory budget,
//! cancellation token and annotations.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use futures::stream::{self, BoxStream, StreamExt, TryStreamExt};
use smallvec::SmallVec;
use varve_model::rollup::{Resolution, Resolutions, Windows};
use varve_model::{Error, ErrorKind};

use super::attempt::Restart;
use super::common::{CommonResults, SideEffects};
use super::delegated::PartResults;
use super::memory::MemoryAccounts;
use super::profile::NodeProfile;
use super::root::{NodeKey, Root};
use super::row::{Batch, Row};
use super::sample_stats::{Counts, SampleStats};
use super::shard::{Coordinator, Shard};
use super::shared_reads::{SharedRead, SharedReads};
use super::workers::Workers;
use crate::annotations::{APPROXIMATED, Annotation, Annotations};
use crate::classic::{self, Conversion};
use crate::engine::{Cancel, EngineOptions, ReadLimits};
use crate::explain::Cost;
use crate::plan::{CommonId, NodeId, Occurrence, Plan, ScopeId};
use crate::source::{
    MemoryBudget, SelectRequest, Selection, SeriesBatch, SeriesSource, StoredSeries,
};
use crate::value::QueryStats;

/// The resources that all attempts to evaluate a query share.
pub(crate) struct Environment<'a> {
    pub(crate) options: &'a EngineOptions,
    pub(crate) workers: &'a Workers,
    pub(crate) source: Arc<dyn SeriesSource>,
    pub(crate) budget: Arc<dyn MemoryBudget>,
    pub(crate) cancel: Cancel,
}

/// The evaluation context of a query, or of a common subexpression within it.
#[derive(Clone)]
pub(crate) struct Context<'a> {
    pub(crate) options: &'a EngineOptions,
    pub(crate) workers: &'a Workers,
    pub(crate) source: Arc<dyn SeriesSource>,
    pub(crate) memory: Arc<MemoryAccounts>,
    pub(crate) cancel: Cancel,
    /// The index of the query among the roots of the evaluation.
    pub(super) root: usize,
    pub(super) common_results: Arc<CommonResults>,
    annotations: Arc<Mutex<Annotations>>,
    /// The results that members have returned, if the query is divided by cluster or tenant.
    pub(super) parts: Arc<OnceLock<PartResults>>,
    /// Whether the query is a part that other members evaluate too.
    pub(super) is_shared: bool,
    counters: Arc<Counters>,
    sample_stats: Arc<SampleStats>,
    limits: ReadLimits,
    /// The reads that several selectors share. They are known once the members have evaluated
    /// their parts.
    pub(super) shared_reads: Arc<OnceLock<Arc<SharedReads>>>,
    /// Whether range functions buffer all of their output, so that series with equal labels can be
    /// merged.
    pub(crate) buffer_ranges: bool,
    /// Whether a selector converts native histograms, so that it may return equal label sets.
    pub(crate) converts_histograms: bool,
    /// The reason for which the evaluation was aborted, if the query must restart.
    restart: Arc<Mutex<Option<Restart>>>,
    /// The state for dividing aggregations into shards, if the query may be sharded.
    pub(super) coordinator: Arc<OnceLock<Arc<Coordinator>>>,
    /// The state of the shard, if this context evaluates one hash range of an aggregation.
    pub(super) shard: Option<&'a Shard<'a>>,
    /// One profile per plan node, if the query enabled `analyze`.
    profiles: Option<Arc<[NodeProfile]>>,
    /// The annotations and sample counts recorded for each enclosing common subexpression,
    /// innermost last. They are replayed when a cached result is reused.
    side_effects: Vec<Arc<Mutex<SideEffects>>>,
    /// The ID and evaluation context of each common subexpression, keyed by plan node. A
    /// subexpression nested in another one is stored in the context of the outer one.
    common_contexts: HashMap<NodeId, (CommonId, Self)>,
}

#[derive(Debug, Default)]
struct Counters {
    /// Numbers of series and samples read. Only counted if the query has read limits.
    series: AtomicU64,
    read: AtomicU64,
    samples: AtomicU64,
    peak: AtomicU64,
}

/// A guard that keeps memory reserved and samples counted against the query's limits until it is
/// dropped.
#[derive(Debug)]
pub(crate) struct MemoryGuard {
    memory: Arc<MemoryAccounts>,
    /// The reserved bytes, by the plan node that they are attributed to.
    bytes: SmallVec<(NodeId, usize), 1>,
    samples: u64,
    counters: Arc<Counters>,
}

impl MemoryGuard {
    /// Takes over the memory and samples of `other`.
    pub(crate) fn merge(&mut self, mut other: Self) {
        for (node_id, bytes) in std::mem::take(&mut other.bytes) {
            match self.bytes.iter_mut().find(|(existing, _)| *existing == node_id) {
                Some((_, sum)) => *sum += bytes,
                None => self.bytes.push((node_id, bytes)),
            }
        }
        self.samples += std::mem::take(&mut other.samples);
    }

    /// Attributes all memory of this guard to the given plan node.
    pub(crate) fn assign(&mut self, node_id: NodeId) {
        let mut sum = 0;
        for (from, bytes) in std::mem::take(&mut self.bytes) {
            self.memory.assign(from, node_id, bytes);
            sum += bytes;
        }
        if sum > 0 {
            self.bytes.push((node_id, sum));
        }
    }
}

impl Drop for MemoryGuard {
    fn drop(&mut self) {
        for (node_id, bytes) in &self.bytes {
            self.memory.release(*node_id, *bytes);
        }
        self.counters.samples.fetch_sub(self.samples, Ordering::Relaxed);
    }
}

impl<'a> Context<'a> {
    /// Creates the context for a query. `buffer_ranges` selects whether range functions buffer all
    /// of their output.
    pub(crate) fn new(
        env: &Environment<'a>,
        Root { index, query, plan, .. }: &Root<'_>,
        buffer_ranges: bool,
    ) -> Self {
        let Environment { options, workers, source, budget, cancel } = env;
        let common_subexprs = plan.common_subexprs(&query.text);
        let root = Self {
            options,
            workers,
            source: Arc::clone(source),
            memory: MemoryAccounts::new(Arc::clone(budget), &query.text, plan),
            cancel: cancel.clone(),
            root: *index,
            common_results: Arc::new(CommonResults::new(&common_subexprs.sizes)),
            annotations: Arc::default(),
            parts: Arc::default(),
            is_shared: query.part.as_ref().is_some_and(|part| part.is_shared),
            counters: Arc::default(),
            sample_stats: Arc::new(SampleStats::new(plan.scopes.len())),
            limits: query.limits,
            shared_reads: Arc::default(),
            buffer_ranges,
            converts_histograms: plan.converts_histograms,
            restart: Arc::default(),
            coordinator: Arc::default(),
            shard: None,
            profiles: query
                .analyze
                .then(|| plan.nodes.iter().map(|_| NodeProfile::default()).collect()),
            side_effects: Vec::new(),
            common_contexts: HashMap::new(),
        };
        root.with_common_subexprs(&common_subexprs.all)
    }

    /// Adds nested contexts for the given common subexpressions.
    fn with_common_subexprs(self, common_subexprs: &[Occurrence]) -> Self {
        let common_contexts = |common: &Occurrence| {
            let mut inner = self.clone();
            inner.side_effects.push(Arc::default());
            (common.node_id, (common.id, inner.with_common_subexprs(&common.nested)))
        };
        let common_contexts = common_subexprs.iter().map(common_contexts).collect();
        Self { common_contexts, ..self }
    }

    /// Converts this context to the context of a shard, which caches no results.
    pub(super) fn for_shard(self, shard: &'a Shard<'a>, reads: &Arc<SharedReads>) -> Self {
        let shared_reads = Arc::new(Arc::clone(reads).into());
        Self { shard: Some(shard), shared_reads, common_contexts: HashMap::new(), ..self }
    }

    /// Returns a context for evaluating a node ahead of its turn. It has its own annotations and
    /// statistics, and caches no results.
    pub(super) fn detached(&self, plan: &Plan) -> Self {
        Self {
            annotations: Arc::default(),
            counters: Arc::default(),
            sample_stats: Arc::new(SampleStats::new(plan.scopes.len())),
            side_effects: Vec::new(),
            common_contexts: HashMap::new(),
            ..self.clone()
        }
    }

    /// Returns the first of the selectors that share a read with `selector`, and their number.
    pub(super) fn read_of(&self, selector: NodeId) -> (NodeKey, usize) {
        let own = ((self.root, selector), 1);
        self.shared_read(selector).map_or(own, |read| (read.first, read.selectors))
    }

    fn shared_read(&self, selector: NodeId) -> Option<&SharedRead> {
        self.shared_reads.get()?.get((self.root, selector))
    }

    /// Returns an error that aborts the evaluation and makes the query restart. If there are several
    /// reasons, the first applies.
    pub(crate) fn restart(&self, reason: Restart) -> Error {
        locked(&self.restart).get_or_insert(reason);
        Error::new(ErrorKind::Internal, "query evaluation was aborted for a restart")
    }

    /// Takes the reason that was passed to [`Self::restart`], if any.
    pub(super) fn take_restart(&self) -> Option<Restart> {
        locked(&self.restart).take()
    }

    /// Adds a note to a PromQL error that approximated values may have caused. An error response
    /// has no annotations.
    pub(super) fn note_approximation(&self, mut error: Error) -> Error {
        let note = format!(" ({APPROXIMATED} from rollups)");
        // The error of a fragment or a member may already have the note.
        if error.kind == ErrorKind::Execution
            && locked(&self.annotations).has_info(APPROXIMATED)
            && !error.message.ends_with(&note)
        {
            error.message.push_str(&note);
        }
        error
    }

    /// If the plan node is a common subexpression, returns its ID and the context in which to
    /// evaluate its first occurrence.
    pub(super) fn common(&self, node_id: NodeId) -> Option<(CommonId, &Self)> {
        self.common_contexts.get(&node_id).map(|(id, ctx)| (*id, ctx))
    }

    /// Removes and returns the annotations and sample counts recorded for the innermost common
    /// subexpression.
    pub(super) fn take_side_effects(&self) -> SideEffects {
        self.side_effects
            .last()
            .map(|effects| std::mem::take(&mut *locked(effects)))
            .unwrap_or_default()
    }

    fn record_side_effect(&self, record: impl Fn(&mut SideEffects)) {
        self.side_effects.iter().for_each(|effects| record(&mut locked(effects)));
    }

    /// Returns the profile of a plan node, if the query enabled `analyze`.
    pub(crate) fn profile(&self, node_id: NodeId) -> Option<&NodeProfile> {
        self.profiles.as_ref().map(|profiles| &profiles[node_id])
    }

    /// Returns the profiles of all plan nodes, or none unless the query enabled `analyze`.
    pub(super) fn profiles(&self) -> &[NodeProfile] {
        self.profiles.as_deref().unwrap_or_default()
    }

    /// Streams the stored series of a selector, followed by its converted histograms, if any.
    pub(crate) fn select(
        &self,
        node_id: NodeId,
        selection: Selection,
    ) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let request = self.request(node_id, selection);
        let Some(conversion) = Conversion::of(self.options, &request.selection.matchers) else {
            return self.source.select(request);
        };
        let selection = conversion.native_selection(&request.selection);
        let native_request = SelectRequest { selection: selection.clone(), ..request.clone() };
        let state =
            Arc::new((conversion, selection, self.cancel.clone(), Arc::clone(&self.annotations)));
        let convert = move |native: SeriesBatch| {
            let state = Arc::clone(&state);
            SeriesBatch::lazy(move || {
                let (conversion, selection, cancel, annotations) = &*state;
                let (batch, annotation) =
                    conversion.convert(&native.decode()?, selection, cancel)?;
                if let Some(annotation) = annotation {
                    locked(annotations).add(annotation);
                }
                Ok(batch)
            })
        };
        let source = Arc::clone(&self.source);
        let native = stream::once(async move { source.select(native_request) }).flatten().boxed();
        self.source.select(request).chain(native.map_ok(convert)).boxed()
    }

    /// Returns the storage requests that [`Self::select`] makes.
    pub(crate) fn requests(&self, node_id: NodeId, selection: Selection) -> Vec<SelectRequest> {
        let request = self.request(node_id, selection);
        let selections = classic::selections(self.options, request.selection.clone());
        selections
            .into_iter()
            .map(|selection| SelectRequest { selection, ..request.clone() })
            .collect()
    }

    /// Builds the storage request for a selector.
    fn request(&self, node_id: NodeId, mut selection: Selection) -> SelectRequest {
        let mut overlap = None;
        if let Some(read) = self.shared_read(node_id) {
            overlap = Some(read.overlap.clone());
            selection.rollups = read.rollups.clone();
        }
        let reads =
            self.profile(node_id).map(|profile| Arc::clone(&profile.reads)).unwrap_or_default();
        SelectRequest { selection, budget: self.memory.budget_for(node_id), reads, overlap }
    }

    /// Returns the measured cost of a plan node, if the query enabled `analyze`.
    pub(crate) fn cost(&self, node_id: NodeId) -> Option<Cost> {
        self.profile(node_id).map(|profile| profile.cost(self.memory.peak(node_id)))
    }

    /// Adds an annotation to the query result.
    pub(crate) fn annotate(&self, annotation: Annotation) {
        self.record_side_effect(|effects| effects.annotate(annotation.clone()));
        locked(&self.annotations).add(annotation);
    }

    /// Takes all annotations added so far.
    pub(crate) fn take_annotations(&self) -> Annotations {
        std::mem::take(&mut *locked(&self.annotations))
    }

    /// Records and returns the number of samples that a selector has read. A rollup window counts
    /// as one sample.
    #[inline]
    pub(crate) fn count_read(&self, node_id: NodeId, series: &StoredSeries) -> u64 {
        let windows = series.windows.as_deref().map_or(0, Windows::len);
        let samples = (series.floats.len() + series.histograms.len() + windows) as u64;
        if let Some(profile) = self.profile(node_id) {
            profile.count(1, samples);
            profile.read(resolutions(series));
        }
        samples
    }

    /// Adds `counts` to the query statistics of the grid with index `scope`. Returns an error if
    /// the query exceeds its limit on series or samples read.
    pub(crate) fn count(&self, scope: ScopeId, counts: &Counts) -> Result<(), Error> {
        self.record_side_effect(|effects| effects.count(scope, counts));
        self.sample_stats.add(self, scope, counts)?;
        self.check_read(counts)
    }

    /// Returns whether samples that are read outside the evaluated ranges are counted too.
    pub(crate) fn counts_all_reads(&self) -> bool {
        self.options.query_cost || self.limits.samples > 0
    }

    /// Adds `counts` to the numbers of series and samples read, and returns an error if either
    /// exceeds the query's read limits.
    fn check_read(&self, counts: &Counts) -> Result<(), Error> {
        if self.limits == ReadLimits::default() {
            return Ok(());
        }
        let over = |sum: &AtomicU64, more: u64, limit: u64| {
            sum.fetch_add(more, Ordering::Relaxed) + more > limit && limit > 0
        };
        if over(&self.counters.series, counts.series, self.limits.series) {
            return Err(self.limits.series_error());
        }
        if over(&self.counters.read, counts.read.iter().sum(), self.limits.samples) {
            return Err(self.limits.samples_error());
        }
        Ok(())
    }

    /// Returns the query statistics. Call this only once, after the evaluation has finished.
    pub(crate) fn stats(&self, plan: &Plan) -> QueryStats {
        let Counts { touched, read, series } = self.total_counts(plan);
        QueryStats {
            samples: touched.iter().sum(),
            samples_per_step: touched,
            samples_read: read.iter().sum(),
            samples_read_per_step: read,
            series,
            peak_samples: self.peak_samples(),
        }
    }

    /// Takes the sample counts, attributed to the steps of the query.
    pub(super) fn total_counts(&self, plan: &Plan) -> Counts {
        self.sample_stats.total(&plan.scopes, self.counts_all_reads())
    }

    /// Takes the sample counts of each grid.
    pub(super) fn take_counts(&self) -> Vec<Counts> {
        self.sample_stats.take()
    }

    /// Returns the highest number of samples that the query or one of its shards held in memory.
    pub(super) fn peak_samples(&self) -> u64 {
        self.counters.peak.load(Ordering::Relaxed)
    }

    /// Records the highest number of samples that a shard held in memory.
    pub(super) fn record_peak_samples(&self, samples: u64) {
        self.counters.peak.fetch_max(samples, Ordering::Relaxed);
    }

    /// Reserves `bytes` of memory and counts `samples` against the sample limit.
    pub(crate) fn reserve(&self, bytes: usize, samples: u64) -> Result<MemoryGuard, Error> {
        let mut reserved = SmallVec::new();
        if bytes > 0 {
            let unassigned = self.memory.unassigned();
            self.memory.reserve(unassigned, bytes)?;
            reserved.push((unassigned, bytes));
        }
        let now = self.counters.samples.fetch_add(samples, Ordering::Relaxed) + samples;
        let (memory, counters) = (Arc::clone(&self.memory), Arc::clone(&self.counters));
        let guard = MemoryGuard { memory, bytes: reserved, samples, counters };
        self.counters.peak.fetch_max(now, Ordering::Relaxed);
        let limit = self.options.max_samples;
        if limit > 0 && now > limit {
            // Prometheus has the same message.
            let text =
                "query processing would load too many samples into memory in query execution";
            return Err(Error::new(ErrorKind::ExecutionLimit, text));
        }
        Ok(guard)
    }

    /// Reserves memory for `rows` series with one float per step, before the rows are allocated.
    ///
    /// A query with too many series or steps therefore fails before the allocation. Callers drop
    /// the guard once the rows are built.
    pub(crate) fn reserve_cells(&self, rows: usize, steps: usize) -> Result<MemoryGuard, Error> {
        self.reserve(rows.saturating_mul(steps).saturating_mul(8), 0)
    }

    /// Builds a batch from newly created rows and reserves its memory. Empty rows are dropped.
    pub(crate) fn batch(&self, mut rows: Vec<Row>) -> Result<Batch, Error> {
        let (mut bytes, mut samples) = (0, 0);
        rows.retain(|row| {
            let kept = self.check().is_ok() && !row.is_empty();
            if kept {
                bytes += row.memory();
                samples += row.samples();
            }
            kept
        });
        self.check()?;
        Ok(Batch { guard: self.reserve(bytes, samples)?, rows })
    }

    /// Returns an error if the query has been canceled or has timed out.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.cancel.check()
    }
}

pub(super) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the resolutions of the data in a series.
fn resolutions(series: &StoredSeries) -> Resolutions {
    let windows = series.windows.as_deref();
    let ranges = windows.iter().flat_map(|windows| &windows.ranges);
    let is_raw = |t: &i64| windows.is_none_or(|windows| windows.containing(*t).is_none());
    let has_raw = series.floats.times.iter().chain(&series.histograms.times).any(is_raw);
    ranges
        .filter_map(|range| Resolution::from_ms(range.end - range.start))
        .chain(has_raw.then_some(Resolution::Raw))
        .fold(Resolutions::default(), |all, resolution| all.union(resolution.into()))
}
