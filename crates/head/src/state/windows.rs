//! Tracks the cuts of each window and maps chunks to cuts.
//!
//! A cut contains the window's samples that were applied before the cut's log entry and that are in
//! no earlier cut. A cut closes the window's sample buffers, so no buffer or chunk spans two cuts.
//! The index of the last log entry that added to a buffer or chunk therefore determines its cut, and
//! chunks never need to be modified.
//!
//! Cuts and seals close buffers without visiting them. A closed buffer stays in its series until a
//! seal has written it or the next append converts it into chunks ([`Windows::has_closed`]).

use std::collections::BTreeMap;

use varve_model::{TenantId, window_end};

use crate::{Cut, ShippedCut};

/// The catalog version that is recorded for a tenant whose block the catalog has lost. No reader has
/// this version, so all readers get the samples from the head.
pub const NOT_IN_CATALOG: u64 = u64::MAX;

/// A cut and its shipping state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CutState {
    pub(crate) number: u64,
    pub(crate) term: u64,
    pub(crate) index: u64,
    /// Proposal time, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    pub(crate) shipped: Option<ShippedState>,
    /// Whether the cut's samples have been dropped from the head.
    pub(crate) released: bool,
}

/// The record that a cut's blocks are committed to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ShippedState {
    /// Proposal time of the `Shipped` entry, in milliseconds since the Unix epoch.
    pub(crate) at_ms: i64,
    /// For each tenant, the catalog version that added its block.
    pub(crate) versions: BTreeMap<TenantId, u64>,
}

/// The state of one window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    /// Number of samples and exemplars that are not in any cut.
    pub(crate) uncut: u64,
    /// The window's cuts, ordered by log index.
    pub(crate) cuts: Vec<CutState>,
}

/// All windows of a partition, keyed by end time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Windows {
    pub(crate) by_end: BTreeMap<i64, Window>,
    /// The highest cut number ever assigned.
    pub(crate) last_number: u64,
    /// Log index of the last cut that was applied since the partition was opened.
    pub(crate) last_cut: u64,
    /// Log index of the last `Seal` entry that was applied since the partition was opened.
    pub(crate) last_seal: u64,
}

impl Windows {
    /// Returns whether a seal or a cut has closed a buffer, so that the buffer must not change.
    ///
    /// `last_index` is the last log entry that added to the buffer. `spans` yields the first and
    /// last timestamps of the buffer's contents.
    pub(crate) fn has_closed(
        &self,
        last_index: u64,
        mut spans: impl Iterator<Item = (i64, i64)>,
    ) -> bool {
        let is_cut = |(min, max)| {
            let mut windows = self.by_end.range(window_end(min)..=window_end(max));
            windows.any(|(_, w)| w.cuts.last().is_some_and(|cut| cut.index > last_index))
        };
        last_index < self.last_seal || (last_index < self.last_cut && spans.any(is_cut))
    }

    /// Returns whether a chunk belongs to a released cut, given the end of its window and the index
    /// of the last log entry that added to it.
    pub(crate) fn is_released(&self, end: i64, index: u64) -> bool {
        self.cut_at(end, index).is_some_and(|cut| cut.released)
    }

    /// Returns the first cut of the window ending at `end` whose log index is greater than `index`.
    ///
    /// This is the cut that contains a chunk whose `last_index` is `index`. Returns `None` if such
    /// a chunk is not in a cut yet.
    pub(crate) fn cut_at(&self, end: i64, index: u64) -> Option<&CutState> {
        let cuts = &self.by_end.get(&end)?.cuts;
        cuts.get(cuts.partition_point(|c| c.index <= index))
    }

    /// Returns a snapshot of which cuts the tenant's catalog contains as blocks at `version`.
    /// The snapshot can be used without the state lock.
    ///
    /// Released cuts count as blocks at every version, because a reader with an older version must
    /// switch to a newer one. At version 0, no other cut counts as a block.
    pub(crate) fn in_blocks(&self, tenant: &TenantId, version: u64) -> CutVisibility {
        let cuts = |w: &Window| {
            w.cuts.iter().map(|c| (c.index, c.released || c.is_in(tenant, version))).collect()
        };
        let windows = self.by_end.iter().filter(|(_, w)| !w.cuts.is_empty());
        CutVisibility(windows.map(|(end, w)| (*end, cuts(w))).collect())
    }

    /// Increases a window's count of uncut samples.
    pub(crate) fn add_uncut(&mut self, end: i64, count: u64) {
        self.by_end.entry(end).or_default().uncut += count;
    }

    pub(crate) fn find(&self, end: i64, number: u64) -> Option<&CutState> {
        self.by_end.get(&end)?.cuts.iter().find(|c| c.number == number)
    }

    pub(crate) fn find_mut(&mut self, end: i64, number: u64) -> Option<&mut CutState> {
        self.by_end.get_mut(&end)?.cuts.iter_mut().find(|c| c.number == number)
    }

    /// Returns the cuts that have not been shipped, oldest window first.
    pub(crate) fn unfinished(&self) -> Vec<Cut> {
        let cuts = self.by_end.iter().flat_map(|(end, w)| w.cuts.iter().map(move |c| (*end, c)));
        cuts.filter(|(_, c)| c.shipped.is_none()).map(|(end, c)| c.cut(end)).collect()
    }

    /// Returns the cuts that are shipped but not released, oldest window first.
    pub(crate) fn shipped(&self) -> Vec<ShippedCut> {
        let cuts = self.by_end.iter().flat_map(|(end, w)| w.cuts.iter().map(move |c| (*end, c)));
        let shipped = |(end, cut): (i64, &CutState)| {
            let ShippedState { at_ms, versions } = cut.shipped.clone().filter(|_| !cut.released)?;
            Some(ShippedCut { cut: cut.cut(end), shipped_ms: at_ms, versions })
        };
        cuts.filter_map(shipped).collect()
    }

    /// Returns the cuts among `cuts` that can be released. The cuts of one window are released in
    /// the order they were made.
    pub(crate) fn releasable(&self, cuts: &[Cut]) -> Vec<(i64, u64)> {
        let window = |(end, w): (&i64, &Window)| {
            let may_go =
                |c: &&CutState| c.released || (c.shipped.is_some() && cuts.contains(&c.cut(*end)));
            let due = w.cuts.iter().take_while(may_go).filter(|c| !c.released);
            due.map(|c| (*end, c.number)).collect::<Vec<_>>()
        };
        self.by_end.iter().flat_map(window).collect()
    }

    /// Removes the windows that have no data left.
    ///
    /// A window is removed if it has no uncut samples, all its cuts are released and at least
    /// `age_ms` old, and `has_chunks` returns `false` for it.
    pub(crate) fn prune(&mut self, now: i64, age_ms: i64, has_chunks: impl Fn(i64) -> bool) {
        self.by_end.retain(|end, w| {
            let old = |c: &CutState| c.released && c.at_ms.saturating_add(age_ms) <= now;
            w.uncut > 0 || !w.cuts.iter().all(old) || has_chunks(*end)
        });
    }
}

/// A record of the cuts that a reader gets from blocks instead of from the head. For each window,
/// it holds the log index of every cut and whether the reader's blocks contain that cut.
#[derive(Debug)]
pub(crate) struct CutVisibility(BTreeMap<i64, Vec<(u64, bool)>>);

impl CutVisibility {
    /// Returns whether the reader's blocks contain a chunk, given the end of its window and the
    /// index of the last log entry that added to it.
    pub(crate) fn has(&self, window: i64, index: u64) -> bool {
        let cuts = self.0.get(&window).map_or(&[][..], Vec::as_slice);
        let at = cuts.partition_point(|(cut, _)| *cut <= index);
        cuts.get(at).is_some_and(|(_, in_blocks)| *in_blocks)
    }
}

impl CutState {
    /// Returns whether the tenant's samples in this cut had been committed to the catalog by
    /// `version`. Their block may since have been compacted.
    fn is_in(&self, tenant: &TenantId, version: u64) -> bool {
        let since = self.shipped.as_ref().and_then(|s| s.versions.get(tenant));
        since.is_some_and(|since| *since <= version)
    }

    pub(crate) fn cut(&self, window_end: i64) -> Cut {
        Cut { window_end, number: self.number, term: self.term, index: self.index }
    }
}
