//! The result cache for common subexpressions.
//!
//! The first occurrence of a subexpression is evaluated and cached, and later occurrences reuse its
//! rows. Annotations and sample counts are cached too, and are replayed at the position of each
//! occurrence. If the rows would exceed [`MAX_CACHED_BYTES`], they are not cached and every
//! occurrence is evaluated.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use varve_model::Error;

use futures::stream::{self, StreamExt, TryStreamExt};

use super::context::{Context, MemoryGuard};
use super::deduplicated;
use super::row::{Batch, Row};
use super::sample_stats::Counts;
use super::stream::BatchStream;
use crate::annotations::{Annotation, Annotations};
use crate::plan::{CommonId, Node, ScopeId};

/// Maximum total size of the cached rows of one query, in bytes.
const MAX_CACHED_BYTES: usize = 16 << 20;

/// The cached results of a query's common subexpressions.
#[derive(Debug)]
pub(crate) struct CommonResults {
    slots: Vec<Mutex<Slot>>,
    /// Remaining capacity of the cache, in bytes.
    capacity: AtomicUsize,
}

/// The cache slot of one common subexpression.
#[derive(Debug)]
struct Slot {
    /// Number of occurrences that have not been evaluated yet.
    remaining: usize,
    state: State,
}

#[derive(Debug)]
enum State {
    /// No occurrence has been evaluated yet.
    Pending,
    /// The first occurrence is still being evaluated, or its result was too large to cache.
    Unavailable,
    /// The result of the first occurrence is cached.
    Cached(Cached),
}

/// The cached result of a subexpression.
#[derive(Debug)]
struct Cached {
    /// Byte offset of the first occurrence in the query.
    offset: u32,
    batches: Vec<Vec<Row>>,
    side_effects: SideEffects,
    _guard: Option<MemoryGuard>,
}

/// The annotations and sample counts produced by evaluating a subexpression.
#[derive(Clone, Debug, Default)]
pub(crate) struct SideEffects {
    annotations: Annotations,
    counts: Vec<(ScopeId, Counts)>,
}

impl SideEffects {
    pub(crate) fn annotate(&mut self, annotation: Annotation) {
        self.annotations.add(annotation);
    }

    pub(crate) fn count(&mut self, scope: ScopeId, counts: &Counts) {
        match self.counts.iter_mut().find(|(existing, _)| *existing == scope) {
            Some((_, sum)) => sum.add(counts),
            None => self.counts.push((scope, counts.clone())),
        }
    }

    /// Reports the recorded annotations and sample counts again for a repeated occurrence of the
    /// subexpression. `by` is the distance in bytes from the first occurrence in the query text,
    /// and is added to the annotations' positions.
    fn replay(&self, ctx: &Context<'_>, by: i64) -> Result<(), Error> {
        self.annotations.iter().for_each(|a| ctx.annotate(a.clone().shifted(by)));
        self.counts.iter().try_for_each(|(scope, counts)| ctx.count(*scope, counts))
    }
}

impl CommonResults {
    /// Creates an empty cache. `sizes` holds the number of occurrences of each subexpression.
    pub(crate) fn new(sizes: &[usize]) -> Self {
        let new =
            |remaining: &usize| Mutex::new(Slot { remaining: *remaining, state: State::Pending });
        Self { slots: sizes.iter().map(new).collect(), capacity: MAX_CACHED_BYTES.into() }
    }

    fn slot(&self, id: CommonId) -> MutexGuard<'_, Slot> {
        self.slots[id].lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the rows of one occurrence of a common subexpression. `common` holds the subexpression's
/// ID and the context in which to evaluate its first occurrence.
pub(super) fn rows<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    common: (CommonId, &'a Context<'a>),
) -> BatchStream<'a> {
    stream::once(async move { start_occurrence(ctx, node, common) }).try_flatten().boxed()
}

fn start_occurrence<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    (id, inner_ctx): (CommonId, &'a Context<'a>),
) -> Result<BatchStream<'a>, Error> {
    let mut slot = ctx.common_results.slot(id);
    slot.remaining = slot.remaining.saturating_sub(1);
    let Slot { remaining, state } = &mut *slot;
    let last = *remaining == 0;
    match state {
        State::Unavailable => Ok(deduplicated(ctx, node)),
        State::Pending => {
            *state = State::Unavailable;
            let recorder = Recorder { inner_ctx, node, id, batches: Vec::new(), guard: None };
            Ok(recorder.watch(deduplicated(inner_ctx, node)))
        }
        State::Cached(cached) => {
            cached
                .side_effects
                .replay(ctx, i64::from(node.span.start) - i64::from(cached.offset))?;
            let rows =
                if last { std::mem::take(&mut cached.batches) } else { cached.batches.clone() };
            let reused = rows.into_iter().map(|rows| ctx.batch(rows));
            let reused: Vec<Batch> = reused.collect::<Result<_, _>>()?;
            if last {
                *state = State::Unavailable;
            }
            Ok(stream::iter(reused.into_iter().map(Ok)).boxed())
        }
    }
}

/// A recorder that copies the batches of a subexpression's first occurrence into the cache as they
/// are streamed.
struct Recorder<'a> {
    inner_ctx: &'a Context<'a>,
    node: &'a Node,
    id: CommonId,
    batches: Vec<Vec<Row>>,
    guard: Option<MemoryGuard>,
}

impl<'a> Recorder<'a> {
    fn watch(self, batches: BatchStream<'a>) -> BatchStream<'a> {
        let watched = stream::unfold((batches, Some(self)), |(mut batches, recorder)| async {
            let Some(batch) = batches.next().await else {
                recorder.into_iter().for_each(Self::finish);
                return None;
            };
            let current = batch.as_ref().ok();
            let recorder =
                recorder.zip(current).and_then(|(recorder, batch)| recorder.record(batch));
            Some((batch, (batches, recorder)))
        });
        watched.boxed()
    }

    /// Records another batch. Returns `None` if the cache or the memory budget is exhausted.
    fn record(mut self, batch: &Batch) -> Option<Self> {
        let bytes: usize = batch.rows.iter().map(Row::memory).sum();
        let capacity = &self.inner_ctx.common_results.capacity;
        capacity
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |capacity| {
                capacity.checked_sub(bytes)
            })
            .ok()?;
        let mut guard = self.inner_ctx.reserve(bytes, 0).ok()?;
        guard.assign(self.node.id);
        match &mut self.guard {
            Some(all) => all.merge(guard),
            None => self.guard = Some(guard),
        }
        self.batches.push(batch.rows.clone());
        Some(self)
    }

    fn finish(self) {
        let mut slot = self.inner_ctx.common_results.slot(self.id);
        if slot.remaining > 0 {
            let (offset, side_effects) = (self.node.span.start, self.inner_ctx.take_side_effects());
            slot.state = State::Cached(Cached {
                offset,
                batches: self.batches,
                side_effects,
                _guard: self.guard,
            });
        }
    }
}
