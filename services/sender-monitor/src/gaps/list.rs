//! The gaps of one server, from their discovery until they are filled, dismissed or too old. All times
//! are in milliseconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use varve_model::TimeRange;
use varve_wire::v1;

use super::CONTEXT_MS;
use super::holes::Hole;
use crate::table::Replica;

/// Maximum number of gaps of one server. Further gaps are merged with their neighbors.
const MAX_GAPS: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// A backlog may be filling the gap.
    Suspected,
    /// Two checks have found the same missing samples.
    Open,
    Dismissed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Gap {
    start_ms: i64,
    end_ms: i64,
    /// See [`Hole::missing_ms`].
    missing_ms: i64,
    /// See [`Hole::is_certain`]. Other gaps are repaired, but not reported.
    is_certain: bool,
    pub(super) state: State,
    /// Time of the last check.
    #[serde(skip)]
    checked_ms: i64,
}

impl Gap {
    fn new(Hole { range, missing_ms, is_certain }: Hole, state: State, checked_ms: i64) -> Self {
        Self { start_ms: range.start, end_ms: range.end, missing_ms, is_certain, state, checked_ms }
    }

    pub(super) fn range(&self) -> TimeRange {
        TimeRange::new(self.start_ms, self.end_ms)
    }

    fn hole(&self) -> Hole {
        Hole { range: self.range(), missing_ms: self.missing_ms, is_certain: self.is_certain }
    }

    fn to_proto(self) -> v1::Gap {
        v1::Gap { start_ms: self.start_ms, end_ms: self.end_ms }
    }
}

/// The gaps of one server, and the progress of the search for them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct GapList {
    /// The gaps, sorted by their start.
    gaps: Vec<Gap>,
    /// The end of the last search that found series.
    checked_ms: i64,
    /// The start of the next search that includes each replica. It stays while a shard is down.
    resume_ms: BTreeMap<String, i64>,
    /// The start and end of each lost period that a search has passed since the loss.
    searched_losses: Vec<(i64, i64)>,
}

impl GapList {
    /// Returns the gaps that operators see.
    pub(crate) fn reported(&self) -> impl Iterator<Item = v1::Gap> {
        self.with_state(State::Open).filter(|gap| gap.is_certain).map(Gap::to_proto)
    }

    /// Returns the gaps that a sender should repair.
    pub(super) fn repairable(&self) -> v1::SenderGaps {
        let suspected = self.with_state(State::Suspected).map(|gap| gap.start_ms);
        v1::SenderGaps {
            checked_ms: suspected.fold(self.checked_ms, i64::min),
            gaps: self.with_state(State::Open).map(Gap::to_proto).collect(),
        }
    }

    fn with_state(&self, state: State) -> impl Iterator<Item = Gap> {
        self.gaps.iter().copied().filter(move |gap| gap.state == state)
    }

    /// Removes the gaps that end before `oldest_ms`.
    pub(super) fn expire(&mut self, oldest_ms: i64) {
        self.gaps.retain(|gap| gap.end_ms > oldest_ms);
    }

    /// Dismisses the gaps that overlap `range`. Returns whether one of them was open.
    pub(super) fn dismiss(&mut self, range: TimeRange) -> bool {
        let is_open = self.with_state(State::Open).any(|gap| gap.range().overlaps(&range));
        for gap in self.gaps.iter_mut().filter(|gap| is_open && gap.range().overlaps(&range)) {
            gap.state = State::Dismissed;
        }
        is_open
    }

    /// Returns the range of the next search, which ends where the backlog of a running replica begins.
    ///
    /// Earlier searches may have seen the samples of the `losses`, so the search starts over
    /// until [`Self::record_losses`] has recorded them.
    pub(super) fn search_range(
        &mut self,
        replicas: &[Replica],
        losses: &[TimeRange],
        now: i64,
    ) -> Option<TimeRange> {
        // The last stored sample of a sender that was behind can be far older than the loss.
        let is_new = |loss: &TimeRange| !self.searched_losses.contains(&(loss.start, loss.end));
        let lost_ms = if losses.iter().any(is_new) { 0 } else { i64::MAX };
        self.checked_ms = self.checked_ms.min(lost_ms);
        let running = || replicas.iter().filter(|replica| !replica.is_down);
        let end_ms = running().map(|replica| replica.sent_until_ms).min()?.min(now);
        // A new replica may be the successor of a replica that has stopped.
        let initial_ms = self.resume_ms.values().copied().max().unwrap_or(end_ms - CONTEXT_MS);
        let resume_ms = |replica: &Replica| {
            self.resume_ms.get(&replica.name).copied().unwrap_or(initial_ms).min(lost_ms)
        };
        let start_ms = running().map(resume_ms).min()?;
        self.resume_ms = replicas.iter().map(|at| (at.name.clone(), resume_ms(at))).collect();
        Some(TimeRange::new(start_ms, end_ms))
    }

    /// Records that a search up to `rest.end` has found `holes`, and that the next one starts at
    /// `rest.start`.
    pub(super) fn record_search(
        &mut self,
        replicas: &[Replica],
        rest: TimeRange,
        holes: Vec<Hole>,
        now: i64,
    ) {
        for replica in replicas.iter().filter(|replica| !replica.is_down || replica.is_replaced) {
            self.resume_ms.insert(replica.name.clone(), rest.start);
        }
        self.checked_ms = self.checked_ms.max(rest.end);
        holes.into_iter().for_each(|hole| self.insert(Gap::new(hole, State::Suspected, now)));
    }

    /// Records that a search up to `end_ms` has started before all new `losses`. A loss that has no
    /// end is searched only once.
    pub(super) fn record_losses(&mut self, losses: &[TimeRange], end_ms: i64) {
        let is_searched = |loss: &&TimeRange| {
            loss.end < end_ms
                || loss.end == i64::MAX
                || self.searched_losses.contains(&(loss.start, loss.end))
        };
        self.searched_losses =
            losses.iter().filter(is_searched).map(|loss| (loss.start, loss.end)).collect();
    }

    /// Returns up to `limit` gaps in `state` that were last checked before `before_ms`, oldest check first.
    pub(super) fn due(&self, state: State, before_ms: i64, limit: usize) -> Vec<Gap> {
        let mut due: Vec<_> =
            self.with_state(state).filter(|gap| gap.checked_ms <= before_ms).collect();
        due.sort_by_key(|gap| gap.checked_ms);
        due.truncate(limit);
        due
    }

    /// Replaces `gap` with the `holes` that remain in it. `None` means that the check was inconclusive.
    pub(super) fn record_check(&mut self, gap: Gap, holes: Option<Vec<Hole>>, now: i64) {
        let Some(position) = self.gaps.iter().position(|other| *other == gap) else { return };
        self.gaps.remove(position);
        let mut holes = holes.unwrap_or_else(|| vec![gap.hole()]);
        holes.retain(|hole| hole.range.overlaps(&gap.range()));
        let is_unchanged = holes.iter().map(|hole| hole.missing_ms).sum::<i64>() == gap.missing_ms;
        let state = if is_unchanged { State::Open } else { gap.state };
        holes.into_iter().for_each(|hole| self.insert(Gap::new(hole, state, now)));
    }

    /// Adds a gap that is not known yet, and merges it with the overlapping gaps of the same state.
    fn insert(&mut self, new: Gap) {
        let covers = |gap: &Gap| {
            gap.range().hull(new.range()) == gap.range()
                && gap.is_certain >= new.is_certain
                && (gap.state != State::Suspected || new.state == State::Suspected)
        };
        if self.gaps.iter().any(covers) {
            return;
        }
        let overlaps = |gap: &mut Gap| gap.state == new.state && gap.range().overlaps(&new.range());
        let merged =
            self.gaps.extract_if(.., overlaps).fold(new.hole(), |hole, gap| hole.merge(gap.hole()));
        let position = self.gaps.partition_point(|gap| gap.start_ms < merged.range.start);
        self.gaps.insert(position, Gap::new(merged, new.state, new.checked_ms));
        if self.gaps.len() > MAX_GAPS {
            self.shrink();
        }
    }

    /// Removes the oldest gap that is never reported, or else merges the two closest gaps.
    fn shrink(&mut self) {
        let gaps = &mut self.gaps;
        if let Some(at) =
            gaps.iter().position(|gap| gap.state == State::Dismissed || !gap.is_certain)
        {
            gaps.remove(at);
        } else if let Some(at) =
            (1..gaps.len()).min_by_key(|at| gaps[*at].start_ms - gaps[at - 1].end_ms)
        {
            let (later, earlier) = (gaps.remove(at), gaps[at - 1]);
            gaps[at - 1] =
                Gap::new(earlier.hole().merge(later.hole()), earlier.state, earlier.checked_ms);
        }
    }
}
