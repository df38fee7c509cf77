//! The context that the operators of one query share: its source of series, its
//! memory budget, its cancellation and its annotations.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use smallvec::SmallVec;
use varve_model::rollup::{Resolution, Resolutions, Windows};
use varve_model::{Error, ErrorKind, Series};

use super::common::{CommonResults, Said};
use super::memory::MemoryAccounts;
use super::profile::PartProfile;
use super::row::{Batch, Row};
use super::sample_stats::{Counts, SampleStats};
use super::stream::SAME_LABELS;
use super::work::Workers;
use crate::annotations::{Annotation, Annotations, Severity};
use crate::engine::{Cancel, EngineOptions, Query, ReadLimits};
use crate::explain::Cost;
use crate::plan::{CommonId, CommonPart, Leaf, PartId, Plan, ScopeId};
use crate::source::{MemoryBudget, Rollups, SelectRequest, Selection, SeriesSource};
use crate::value::QueryStats;

/// The surroundings of one query, or of a common subexpression of it.
#[derive(Clone)]
pub(crate) struct Context<'a> {
    pub(crate) options: &'a EngineOptions,
    pub(crate) workers: &'a Workers,
    pub(crate) source: Arc<dyn SeriesSource>,
    pub(crate) memory: Arc<MemoryAccounts>,
    pub(crate) cancel: Cancel,
    pub(super) common_parts: Arc<CommonResults>,
    annotations: Arc<Mutex<Annotations>>,
    /// What others have said of parts that they have evaluated: warnings and infos.
    passed_on: Arc<Mutex<[Vec<String>; 2]>>,
    /// Whether others may evaluate parts.
    pub(crate) delegates: bool,
    /// What is said of a result that may not be used: not told yet.
    trial: Option<Arc<Mutex<Annotations>>>,
    counters: Arc<Counters>,
    sample_stats: Arc<SampleStats>,
    limits: ReadLimits,
    /// What the part's selector shares with others, where it does.
    shared: Arc<HashMap<PartId, Shared>>,
    /// The selectors whose series may come in any order.
    pub(crate) counted: Arc<HashSet<PartId>>,
    /// Whether functions of ranges gather their series before they hand them on.
    pub(crate) gathers: bool,
    /// Whether they should have, as some became the same.
    should_gather: Arc<AtomicBool>,
    /// One a part, when parts are measured.
    meters: Option<Arc<[PartProfile]>>,
    /// What the part says and counts, and those that it is within.
    said: Vec<Arc<Mutex<Said>>>,
    /// The surroundings of the common subexpressions that are evaluated in these.
    within: HashMap<PartId, (CommonId, Self)>,
}

#[derive(Debug, Default)]
struct Counters {
    /// Series and samples that were read, when they are limited.
    series: AtomicU64,
    read: AtomicU64,
    samples: AtomicU64,
    peak: AtomicU64,
}

/// Memory and samples that are counted until it is dropped.
#[derive(Debug)]
pub(crate) struct Hold {
    memory: Arc<MemoryAccounts>,
    /// Bytes by the part whose they are.
    bytes: SmallVec<[(PartId, usize); 1]>,
    samples: u64,
    counters: Arc<Counters>,
}

impl Hold {
    /// Holds what the other holds, too.
    pub(crate) fn merge(&mut self, mut other: Self) {
        for (part, bytes) in std::mem::take(&mut other.bytes) {
            match self.bytes.iter_mut().find(|(known, _)| *known == part) {
                Some((_, sum)) => *sum += bytes,
                None => self.bytes.push((part, bytes)),
            }
        }
        self.samples += std::mem::take(&mut other.samples);
    }

    /// Says whose memory it is.
    pub(crate) fn assign(&mut self, part: PartId) {
        let mut sum = 0;
        for (from, bytes) in std::mem::take(&mut self.bytes) {
            self.memory.assign(from, part, bytes);
            sum += bytes;
        }
        if sum > 0 {
            self.bytes.push((part, sum));
        }
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        for (part, bytes) in &self.bytes {
            self.memory.release(*part, *bytes);
        }
        self.counters.samples.fetch_sub(self.samples, Ordering::Relaxed);
    }
}

impl<'a> Context<'a> {
    /// The surroundings of a query that begins. `gathers` says whether functions
    /// of ranges gather their series.
    pub(crate) fn new(
        (options, workers): (&'a EngineOptions, &'a Workers),
        source: Arc<dyn SeriesSource>,
        budget: Arc<dyn MemoryBudget>,
        cancel: Cancel,
        (query, plan): (&Query, &Plan),
        gathers: bool,
    ) -> Self {
        let common_parts = plan.common_parts(&query.text);
        let whole = Self {
            options,
            workers,
            // Names that are dropped at the end are not dropped in results yet.
            delegates: source.has_delegates() && !options.delayed_name_removal,
            source,
            memory: MemoryAccounts::new(budget, &query.text, plan),
            cancel,
            common_parts: Arc::new(CommonResults::new(&common_parts.sizes)),
            annotations: Arc::default(),
            passed_on: Arc::default(),
            trial: None,
            counters: Arc::default(),
            sample_stats: Arc::new(SampleStats::new(plan.scopes.len())),
            limits: if options.query_cost { query.limits } else { ReadLimits::default() },
            shared: Arc::new(shared(plan)),
            counted: Arc::new(plan.counted(&common_parts)),
            gathers,
            should_gather: Arc::default(),
            meters: query
                .analyze
                .then(|| plan.parts.iter().map(|_| PartProfile::default()).collect()),
            said: Vec::new(),
            within: HashMap::new(),
        };
        whole.around(&common_parts.all)
    }

    /// The same around these common subexpressions.
    fn around(self, common_parts: &[CommonPart]) -> Self {
        let within = |common: &CommonPart| {
            let mut inner = self.clone();
            inner.said.push(Arc::default());
            (common.part, (common.id, inner.around(&common.within)))
        };
        let within = common_parts.iter().map(within).collect();
        Self { within, ..self }
    }

    /// The same over other series, all of which are read here. What is evaluated in it is
    /// shared with nothing outside.
    pub(super) fn reading(&self, source: Arc<dyn SeriesSource>) -> Self {
        Self { source, delegates: false, within: HashMap::new(), ..self.clone() }
    }

    /// The same for a result that may not be used.
    pub(super) fn trying(&self) -> Self {
        Self { trial: Some(Arc::default()), ..self.clone() }
    }

    /// Whether a warning was said while it was tried, or something of custom buckets.
    pub(super) fn has_warned(&self) -> bool {
        self.trial.as_deref().map(locked).is_some_and(|said| {
            said.has(Severity::Warning) || said.mentions(super::delegated::CUSTOM_BUCKETS)
        })
    }

    /// The result is used: says what was said while it was tried.
    pub(super) fn accept(&self, tried: &Self) {
        let said = tried.trial.as_ref().map(|said| std::mem::take(&mut *locked(said)));
        said.into_iter().flatten().for_each(|annotation| self.annotate(annotation));
    }

    /// Says what others have said of a part.
    pub(super) fn pass_on(&self, warnings: Vec<String>, infos: Vec<String>) {
        let mut passed_on = locked(&self.passed_on);
        passed_on[0].extend(warnings);
        passed_on[1].extend(infos);
    }

    /// What was said here and by others, each once wherever it was said.
    pub(super) fn with_passed_on(&self, mut own: Vec<String>, severity: Severity) -> Vec<String> {
        let text = |said: &str| said.rsplit_once(" (").map_or(said, |(text, _)| text).to_owned();
        let mut seen: HashSet<String> = own.iter().map(|said| text(said)).collect();
        let others = std::mem::take(&mut locked(&self.passed_on)[severity as usize]);
        own.extend(others.into_iter().filter(|said| seen.insert(text(said))));
        own
    }

    /// The error that ends an evaluation in which series were handed on that are
    /// one with later ones.
    pub(crate) fn gather_instead(&self) -> Error {
        self.should_gather.store(true, Ordering::Relaxed);
        Error::execution(SAME_LABELS)
    }

    /// Whether that has ended the evaluation.
    pub(crate) fn should_gather(&self) -> bool {
        self.should_gather.load(Ordering::Relaxed)
    }

    /// The common subexpression that a part is, and what it is evaluated in if it is the
    /// first of them.
    pub(super) fn common(&self, part: PartId) -> Option<(CommonId, &Self)> {
        self.within.get(&part).map(|(id, within)| (*id, within))
    }

    /// What was said and counted in here.
    pub(super) fn take_said(&self) -> Said {
        self.said.last().map(|said| std::mem::take(&mut *locked(said))).unwrap_or_default()
    }

    fn each_said(&self, say: impl Fn(&mut Said)) {
        self.said.iter().for_each(|said| say(&mut locked(said)));
    }

    /// What measures a part, when parts are measured.
    pub(crate) fn meter(&self, part: PartId) -> Option<&PartProfile> {
        self.meters.as_ref().map(|meters| &meters[part])
    }

    /// A part's request to storage, the same for all that can share what it reads.
    pub(crate) fn request(&self, part: PartId, mut selection: Selection) -> SelectRequest {
        let mut uses = 1;
        if let Some(shared) = self.shared.get(&part) {
            uses = shared.uses;
            selection.rollups = shared.rollups.clone();
        }
        let reads = self.meter(part).map(|meter| Arc::clone(&meter.reads)).unwrap_or_default();
        let in_any_order = uses == 1 && self.counted.contains(&part);
        SelectRequest { selection, budget: self.memory.of(part), reads, uses, in_any_order }
    }

    /// What a part has cost, when parts are measured.
    pub(crate) fn cost(&self, part: PartId) -> Option<Cost> {
        self.meter(part).map(|meter| meter.cost(self.memory.peak(part)))
    }

    /// Says something about the answer.
    pub(crate) fn annotate(&self, annotation: Annotation) {
        if let Some(trial) = &self.trial {
            return locked(trial).add(annotation);
        }
        self.each_said(|said| said.annotate(annotation.clone()));
        locked(&self.annotations).add(annotation);
    }

    /// All that was said.
    pub(crate) fn take_annotations(&self) -> Annotations {
        std::mem::take(&mut *locked(&self.annotations))
    }

    /// Counts the samples that a part's selector has read, a window being one.
    pub(crate) fn count_read(&self, part: PartId, series: &[Series], windows: &[Windows]) -> u64 {
        let samples = series.iter().map(Series::len).sum::<usize>()
            + windows.iter().map(Windows::len).sum::<usize>();
        if let Some(meter) = self.meter(part) {
            meter.count(series.len(), samples as u64);
            meter.read(resolutions(series, windows));
        }
        samples as u64
    }

    /// Counts samples of a grid.
    pub(crate) fn count(&self, scope: ScopeId, counts: &Counts) -> Result<(), Error> {
        self.each_said(|said| said.count(scope, counts));
        self.sample_stats.add(self, scope, counts)?;
        self.check_read(counts)
    }

    /// Holds all that was read to the query's limits.
    fn check_read(&self, counts: &Counts) -> Result<(), Error> {
        if self.limits == ReadLimits::default() {
            return Ok(());
        }
        let over = |sum: &AtomicU64, more: u64, limit: u64| {
            sum.fetch_add(more, Ordering::Relaxed) + more > limit && limit > 0
        };
        let refused =
            |message: &str| Err(Error { kind: ErrorKind::CostLimit, message: message.to_owned() });
        if over(&self.counters.series, counts.series, self.limits.series) {
            return refused("query would load too many series into memory in query execution");
        }
        if over(&self.counters.read, counts.read.iter().sum(), self.limits.samples) {
            return refused("query would read too many samples in query execution");
        }
        Ok(())
    }

    /// What the query has cost; asked once, at its end.
    pub(crate) fn stats(&self, plan: &Plan) -> QueryStats {
        let Counts { touched, read, series } =
            self.sample_stats.total(&plan.scopes, self.options.query_cost);
        QueryStats {
            samples: touched.iter().sum(),
            samples_per_step: touched,
            samples_read: read.iter().sum(),
            samples_read_per_step: read,
            series,
            peak_samples: self.counters.peak.load(Ordering::Relaxed),
        }
    }

    /// Charges memory, and counts samples against the limit.
    pub(crate) fn hold(&self, bytes: usize, samples: u64) -> Result<Hold, Error> {
        let mut held = SmallVec::new();
        if bytes > 0 {
            let unassigned = self.memory.unassigned();
            self.memory.reserve(unassigned, bytes)?;
            held.push((unassigned, bytes));
        }
        let now = self.counters.samples.fetch_add(samples, Ordering::Relaxed) + samples;
        let (memory, counters) = (Arc::clone(&self.memory), Arc::clone(&self.counters));
        let hold = Hold { memory, bytes: held, samples, counters };
        self.counters.peak.fetch_max(now, Ordering::Relaxed);
        let limit = self.options.max_samples;
        if limit > 0 && now > limit {
            return Err(Error {
                kind: ErrorKind::Execution,
                message:
                    "query processing would load too many samples into memory in query execution"
                        .to_owned(),
            });
        }
        Ok(hold)
    }

    /// Charges for the cells of rows that are about to be made, so that no
    /// grid is too large to be allocated. Held only while they are made.
    pub(crate) fn room(&self, rows: usize, steps: usize) -> Result<Hold, Error> {
        self.hold(rows.saturating_mul(steps).saturating_mul(8), 0)
    }

    /// Charges for rows that were just made. Rows without samples are dropped.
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
        Ok(Batch { hold: self.hold(bytes, samples)?, rows })
    }

    /// An error when the query was ended.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.cancel.check()
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The resolutions of some series.
fn resolutions(series: &[Series], windows: &[Windows]) -> Resolutions {
    let mut all = Resolutions::default();
    for (i, s) in series.iter().enumerate() {
        let windows = windows.get(i).filter(|windows| !windows.is_empty());
        let lengths = windows.map(|w| w.ranges.iter().map(|range| range.end - range.start));
        let of = lengths.into_iter().flatten().filter_map(Resolution::from_ms);
        all = of.fold(all, |all, resolution| all.and(resolution.into()));
        let is_raw = |t: &i64| windows.is_none_or(|windows| windows.holding(*t).is_none());
        if s.floats.times.iter().chain(&s.histograms.times).any(is_raw) {
            all = all.and(Resolution::Raw.into());
        }
    }
    all
}

/// What several selectors read at once.
struct Shared {
    uses: usize,
    /// What serves all of them.
    rollups: Rollups,
}

/// What is read for several selectors, by their parts.
fn shared(plan: &Plan) -> HashMap<PartId, Shared> {
    let leaves = plan.leaves();
    if leaves.len() < 2 {
        return HashMap::new();
    }
    let mut same: HashMap<String, Vec<Leaf>> = HashMap::new();
    for leaf in leaves {
        let what = format!("{:?} {:?}", leaf.selection.range, leaf.selection.matchers);
        same.entry(what).or_default().push(leaf);
    }
    let mut all = HashMap::new();
    for leaves in same.into_values().filter(|leaves| leaves.len() > 1) {
        let mut rollups = leaves[0].selection.rollups.clone();
        leaves[1..].iter().for_each(|leaf| rollups.serve(&leaf.selection.rollups));
        for leaf in &leaves {
            all.insert(leaf.part, Shared { uses: leaves.len(), rollups: rollups.clone() });
        }
    }
    all
}
