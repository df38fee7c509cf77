//! Finds the series of a batch in the head, a group at a time.
//!
//! Deciding on a sample takes a few comparisons, but loading its series and its summary takes several
//! dependent cache misses. Each step therefore runs for a whole group before the next step. The
//! loads of a step are independent, so the CPU waits for all of them at once.

use std::hint::black_box;

use varve_wire::batch::{BatchSeries, SeriesId};

use super::summaries::{Summaries, SummaryKey};
use crate::index::hash::label_hash;
use crate::series::Series;
use crate::series::prefetch::GROUP_SERIES;
use crate::state::tenant::Tenant;

/// The label hash of a batch's series, and the series if the head has it.
type HashedSeries<'a> = (u64, Option<&'a Series>);

/// Finds the first [`GROUP_SERIES`] series of `sent`, and loads their summaries into the CPU cache.
/// An item is `None` if its reference was just removed, which the append then reports.
pub(super) fn find_group<'a>(
    tenant: Option<&'a Tenant>,
    summaries: Option<&Summaries>,
    sent: &[BatchSeries],
) -> [Option<HashedSeries<'a>>; GROUP_SERIES] {
    let mut found = [None; GROUP_SERIES];
    for (sent, found) in sent.iter().zip(&mut found) {
        *found = match &sent.id {
            SeriesId::Known(reference) => {
                let series = tenant.and_then(|tenant| tenant.series.get(*reference));
                black_box(series.map(|series| (series.reference, series.newest)));
                series.map(|series| (series.hash, Some(series)))
            }
            SeriesId::New(labels) => {
                Some((label_hash(labels), tenant.and_then(|t| t.series.get(t.find(labels)?))))
            }
        };
    }
    if let Some(summaries) = summaries {
        for (hash, series) in found.iter().flatten() {
            // A summary can span two cache lines, so all of it is loaded.
            black_box(summaries.get(SummaryKey::new(*hash, *series)).cloned());
        }
    }
    found
}
