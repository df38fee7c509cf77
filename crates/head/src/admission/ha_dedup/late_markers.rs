//! Drops the stale markers of a scraper whose target has moved to another scraper.
//!
//! Prometheus sends these markers about two intervals after the move, and dates them back to its first
//! omitted scrape. The new scraper has written newer samples by then. As in HA deduplication, the
//! leader decides before it writes the batch to the log.

use parking_lot::RwLock;
use varve_block::ha::{NEIGHBORS, StoredSamples, continues_after};
use varve_model::is_stale;
use varve_wire::batch::{SeriesId, WriteBatch};

use super::in_flight::InFlight;
use super::points;
use super::shipped::ShippedChunks;
use super::stored::StoredSeries;
use crate::admission::skipped::{SkipReason, SkippedSeries};
use crate::state::State;

/// Removes the markers from `batch` after which their series continues, and adds the series that become
/// empty to `skipped`. Returns the numbers of removed floats and histograms.
pub(crate) fn remove_late_markers(
    state: &RwLock<State>,
    batch: &mut WriteBatch,
    skipped: &mut SkippedSeries,
) -> (u64, u64) {
    let (mut floats, mut histograms, mut guard) = (0, 0, None);
    for (position, sent) in batch.series.iter_mut().enumerate() {
        if !points(sent).any(|point| is_stale(point.value)) || skipped.get(position).is_some() {
            continue;
        }
        let state: &State = guard.get_or_insert_with(|| state.read());
        let series = state.tenants.get(&batch.tenant).and_then(|tenant| match &sent.id {
            SeriesId::Known(reference) => tenant.series.get(*reference),
            SeriesId::New(labels) => tenant.series.get(tenant.find(labels)?),
        });
        let Some(series) = series else { continue };
        let (in_flight, shipped) = (&InFlight::default(), &ShippedChunks::new());
        let (hash, files) = (series.hash, &state.files);
        let stored = StoredSeries {
            hash,
            series: Some(series),
            files,
            in_flight,
            may_be_ahead: false,
            shipped,
        };
        // A scraper that continues the series itself has only failed to scrape it.
        let sent_ms =
            points(sent).filter(|point| !is_stale(point.value)).map(|point| point.time).max();
        let is_late = |time: i64| {
            time < series.newest
                && sent_ms < Some(time)
                && continues_after(&stored.around(time, NEIGHBORS), time)
        };
        let before = (sent.floats.len(), sent.histograms.len());
        sent.floats.retain(|sample| !(is_stale(sample.value) && is_late(sample.time)));
        sent.histograms.retain(|sample| !(sample.value.is_stale() && is_late(sample.time)));
        floats += (before.0 - sent.floats.len()) as u64;
        histograms += (before.1 - sent.histograms.len()) as u64;
        if sent.is_empty() {
            skipped.insert(position, SkipReason::Duplicate(series.reference));
        }
    }
    (floats, histograms)
}
