//! The traits through which the engine reads series, runs work and reserves
//! memory. Callers implement them; the engine knows no storage and no network.

mod delegates;
mod rollups;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use varve_model::rollup::{Resolutions, Windows};
use varve_model::{Error, ErrorKind, Matcher, Series, TimeRange};

pub use self::delegates::{Delegate, Delegates, Evaluated, Part};
pub use self::rollups::{Ranges, Rollups};

/// The samples that a selector needs. Everything by which storage may decide
/// what it sends stands here, because selectors with equal selections share one
/// read.
#[derive(Clone, Debug, PartialEq)]
pub struct Selection {
    /// All of these must hold.
    pub matchers: Arc<[Matcher]>,
    /// Samples outside `(start, end]` are of no use, but may be returned.
    pub range: TimeRange,
    /// What may be returned instead of raw samples.
    pub rollups: Rollups,
    /// Whether only the newest sample of each series in the range is of use.
    pub newest_only: bool,
}

impl Selection {
    /// All samples of a range.
    pub fn new(matchers: Arc<[Matcher]>, range: TimeRange, rollups: Rollups) -> Self {
        Self { matchers, range, rollups, newest_only: false }
    }
}

/// A selector's request to storage.
#[derive(Clone)]
pub struct SelectRequest {
    /// What to read.
    pub selection: Selection,
    /// What the memory of the series is charged to.
    pub budget: Arc<dyn MemoryBudget>,
    /// Where it is counted what was read.
    pub reads: Arc<Reads>,
    /// How many selects of the query ask for the same series and range, this
    /// one included: what is read for one can serve all.
    pub uses: usize,
    /// Whether the answer to the query is the same in whatever order the series come.
    pub in_any_order: bool,
}

/// What selects have read from storage, so far.
#[derive(Debug, Default)]
pub struct Reads {
    requests: AtomicU64,
    bytes: AtomicU64,
}

impl Reads {
    /// Counts a request to a server.
    pub fn request(&self) {
        self.requests.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts coded bytes that came.
    pub fn came(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Requests so far.
    pub fn requests(&self) -> u64 {
        self.requests.load(Ordering::Relaxed)
    }

    /// Coded bytes so far.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

/// What a select would have to read, as its indexes tell.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Estimate {
    /// Series that match, once for each place that has them.
    pub series: u64,
    /// About how many samples of theirs lie in the range.
    pub samples: u64,
    /// About how many coded bytes these take.
    pub bytes: u64,
    /// Requests that it takes.
    pub requests: u64,
    /// The resolutions that it would read.
    pub resolutions: Resolutions,
}

impl Estimate {
    /// What two reads take together.
    pub fn and(self, other: Self) -> Self {
        Self {
            series: self.series + other.series,
            samples: self.samples + other.samples,
            bytes: self.bytes + other.bytes,
            requests: self.requests + other.requests,
            resolutions: self.resolutions.and(other.resolutions),
        }
    }
}

/// Series read by the engine.
///
/// The contract of a stream: every series comes once and whole (all its
/// samples in the range, merged and deduplicated, in order of time). Ties and the
/// last digits of sums depend on the order of series, so a source keeps to one unless the
/// request is [`SelectRequest::in_any_order`]. An error ends the stream.
///
/// For some of the time a series may have windows of rollups instead of raw
/// samples, each window whole: where [`Rollups::cut`] has nothing against it, and
/// where there are no raw samples any more.
pub trait SeriesSource: Send + Sync {
    /// Streams the series that match, in batches. Memory of a batch is charged
    /// to the request's budget by the source before it is taken, and released
    /// by the engine when it drops the batch's [`Reservation`].
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>>;

    /// Says that a select of the same will come, when others have been
    /// evaluated. A source may begin to read for it.
    fn ahead(&self, request: SelectRequest) {
        drop(request);
    }

    /// Whether others may evaluate parts of the query, over series that they have.
    fn has_delegates(&self) -> bool {
        false
    }

    /// Who can evaluate a part with these selectors, over which series; `None` when nobody
    /// can.
    fn delegates(&self, selectors: &[&[Matcher]]) -> Option<Delegates> {
        let _ = selectors;
        None
    }

    /// Whoever has all series of this source, if they evaluate parts of the query.
    fn delegate(&self) -> Option<Arc<dyn Delegate>> {
        None
    }

    /// Counts the series that match and have samples in the range, each once.
    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>>;

    /// Estimates the cost of a select without reading a sample.
    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>>;
}

/// Some series, perhaps still coded: the engine decodes batches on as many
/// threads as it may use, each where its rows are made.
pub struct SeriesBatch(Box<dyn FnOnce() -> Result<Decoded, Error> + Send>);

/// Some series, and the memory that they are charged with.
pub struct Decoded {
    /// The series. Where they have windows their samples are the kept ones.
    pub series: Vec<Series>,
    /// The windows of each series; none at all when all samples are raw.
    pub windows: Vec<Windows>,
    /// Keeps their memory charged until dropped.
    pub reserved: Reservation,
}

impl SeriesBatch {
    /// Series that are there already.
    pub fn new(series: Vec<Series>, reserved: Reservation) -> Self {
        Self::later(move || Ok(Decoded { series, windows: Vec::new(), reserved }))
    }

    /// Series that `decode` makes, on some thread; it may not wait for others.
    pub fn later(decode: impl FnOnce() -> Result<Decoded, Error> + Send + 'static) -> Self {
        Self(Box::new(decode))
    }

    /// The series.
    ///
    /// # Errors
    /// What is wrong with their bytes, or that there is no memory for them.
    pub fn decode(self) -> Result<Decoded, Error> {
        (self.0)()
    }
}

/// A limit on the memory of one query, itself part of a tenant's and the process'.
pub trait MemoryBudget: Send + Sync {
    /// Takes `bytes`, or says which limit that would break.
    fn reserve(&self, bytes: usize) -> Result<(), OverBudget>;
    /// Gives `bytes` back.
    fn release(&self, bytes: usize);
}

/// A query needs more memory than a limit allows.
#[derive(Clone, Debug, thiserror::Error)]
#[error(
    "the {scope} memory limit of {limit} bytes would be exceeded: {used} bytes are in use and {asked} more were asked for (setting {setting}){}",
    LargestPart::text(.largest.as_ref())
)]
pub struct OverBudget {
    /// "query", "tenant" or "process".
    pub scope: &'static str,
    /// The limit in bytes.
    pub limit: usize,
    /// Bytes in use.
    pub used: usize,
    /// Bytes asked for.
    pub asked: usize,
    /// The name of the setting that says so.
    pub setting: &'static str,
    /// What of the query holds most, once the engine has found out.
    pub largest: Option<LargestPart>,
}

impl OverBudget {
    /// A query that is too large by itself fails; one that finds no room beside
    /// others may be asked again.
    pub fn kind(&self) -> ErrorKind {
        if self.scope == "query" { ErrorKind::Execution } else { ErrorKind::Unavailable }
    }
}

impl From<OverBudget> for Error {
    fn from(e: OverBudget) -> Self {
        Self::new(e.kind(), e.to_string())
    }
}

/// The part of a query that holds most of its memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LargestPart {
    /// Its text, perhaps cut short.
    pub part: String,
    /// What it would hold, in bytes.
    pub bytes: usize,
}

impl LargestPart {
    fn text(largest: Option<&Self>) -> String {
        largest.map_or_else(String::new, |b| {
            format!("; of this query {} bytes would be held by {}", b.bytes, b.part)
        })
    }
}

/// Memory taken from a budget, given back on drop.
pub struct Reservation {
    budget: Arc<dyn MemoryBudget>,
    bytes: usize,
}

impl Reservation {
    /// Takes `bytes` from the budget.
    pub fn new(budget: &Arc<dyn MemoryBudget>, bytes: usize) -> Result<Self, OverBudget> {
        budget.reserve(bytes)?;
        Ok(Self { budget: Arc::clone(budget), bytes })
    }

    /// Takes more for the same work.
    pub fn grow(&mut self, bytes: usize) -> Result<(), OverBudget> {
        self.budget.reserve(bytes)?;
        self.bytes += bytes;
        Ok(())
    }

    /// The bytes held.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Reservation({} bytes)", self.bytes)
    }
}
