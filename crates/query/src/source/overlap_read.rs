//! One read for several overlapping selections (docs/design/queries.md).
//!
//! A selection that another one contains is not fetched. The responses for the others are merged by
//! series, so that all selectors see the same samples, whenever each response was created.

use std::cmp::Reverse;
use std::sync::Arc;

use varve_model::Error;
use varve_promql::source::{MemoryBudget, Rollups, Selection};

use crate::Session;
use crate::block_request::Purpose;
use crate::select::{Account, with_start};
use crate::select_result::{SelectResult, yield_point};

/// The outcome of a read.
pub(crate) type ReadResult = Result<Arc<OverlapRead>, Error>;

/// The fetched selections of a read, each with its result.
pub(crate) struct OverlapRead(Vec<(Selection, Arc<SelectResult>)>);

impl OverlapRead {
    /// Reads the data of all `selections`.
    pub(crate) async fn run(
        session: Arc<Session>,
        selections: Arc<[Selection]>,
        account: Account,
    ) -> ReadResult {
        let fetches = match &*selections {
            [first, others @ ..] if others.iter().all(|one| one == first) => vec![first.clone()],
            // Boxed, because this step would otherwise enlarge the future of every read.
            all => Box::pin(plan_fetches(&session, all)).await?,
        };
        let results = session.select_encoded(&fetches, account).await?;
        Ok(Arc::new(Self(fetches.into_iter().zip(results.into_iter().map(Arc::new)).collect())))
    }

    /// Returns whether the read has no rollups.
    pub(super) fn is_raw(&self) -> bool {
        self.0.iter().all(|(_, result)| result.is_raw())
    }

    /// Returns the series of `selection`, or `None` if the read has rollups that it cannot use.
    pub(super) fn result_for(
        &self,
        selection: &Selection,
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<Option<Arc<SelectResult>>, Error> {
        let containing = || self.0.iter().filter(|(fetch, _)| fetch.contains(selection));
        let found = containing().find(|(fetch, _)| has_same_rollups(fetch, selection));
        let found = found.or_else(|| containing().find(|(_, result)| result.is_raw()));
        let Some((_, result)) = found else { return Ok(None) };
        let mut matchers: Vec<_> = selection.matchers.iter().collect();
        matchers.retain(|one| !self.0.iter().all(|(fetch, _)| fetch.matchers.contains(one)));
        Ok(Some(match matchers.is_empty() {
            true => Arc::clone(result),
            false => Arc::new(result.filtered(&matchers, budget)?),
        }))
    }
}

/// Returns whether storage chooses the same rollups for two selections.
fn has_same_rollups(a: &Selection, b: &Selection) -> bool {
    a.range == b.range && a.rollups == b.rollups
}

/// Returns few selections that contain all of `selections`, and no other samples. A selection that has
/// all times of another one comes first.
async fn plan_fetches(
    session: &Session,
    selections: &[Selection],
) -> Result<Vec<Selection>, Error> {
    let snapshot = match session.pin().await {
        // Each fetch records the failure, and reads only the heads.
        Err(error) if session.tolerates(&error) => {
            return without_contained(selections.to_vec(), has_same_rollups).await;
        }
        snapshot => snapshot?,
    };
    let (mut raw, mut rolled_up) = (Vec::new(), Vec::new());
    for one in selections {
        let read = (Purpose::Samples, &one.matchers[..]);
        let plan = session.plan_blocks(&snapshot, with_start(one.range), read, &one.rollups).await;
        // The fetch retries or reports an error of the plan.
        match plan.is_ok_and(|plan| plan.resolutions.is_raw()) {
            true => raw.push(one.clone()),
            false => rolled_up.push(one.clone()),
        }
    }
    let mut fetches = without_contained(join_ranges(raw).await?, |_, _| true).await?;
    fetches.sort_by_key(|one| (one.newest_only, Reverse(one.length_ms())));
    fetches.extend(without_contained(rolled_up, has_same_rollups).await?);
    Ok(fetches)
}

/// Joins the overlapping time ranges of raw selections with the same series.
async fn join_ranges(mut selections: Vec<Selection>) -> Result<Vec<Selection>, Error> {
    selections.sort_by_key(|one| one.range.start);
    let mut joined: Vec<Selection> = Vec::new();
    for one in selections {
        yield_if_many(&joined).await?;
        let is_joinable = |other: &&mut Selection| {
            other.range.overlaps(&one.range)
                && other.has_series_of(&one)
                && one.has_series_of(other)
        };
        match joined.iter_mut().rfind(is_joinable) {
            Some(other) if other.has_times_of(&one) => {}
            Some(other) => {
                let range = other.range.hull(one.range);
                *other = Selection::new(one.matchers, range, Rollups::default());
            }
            None => joined.push(one),
        }
    }
    Ok(joined)
}

/// Removes the selections that another selection contains and `can_serve`.
async fn without_contained(
    mut selections: Vec<Selection>,
    can_serve: fn(&Selection, &Selection) -> bool,
) -> Result<Vec<Selection>, Error> {
    selections.sort_by_key(|one| (one.matchers.len(), one.newest_only, Reverse(one.length_ms())));
    let mut kept: Vec<Selection> = Vec::new();
    for one in selections {
        yield_if_many(&kept).await?;
        if !kept.iter().any(|other| other.contains(&one) && can_serve(other, &one)) {
            kept.push(one);
        }
    }
    Ok(kept)
}

/// Yields before a selection is compared with many others.
async fn yield_if_many(others: &[Selection]) -> Result<(), Error> {
    const MANY: usize = 16;
    if others.len() < MANY { Ok(()) } else { yield_point().await }
}
