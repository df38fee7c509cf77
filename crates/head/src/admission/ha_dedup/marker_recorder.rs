//! Decides on the stale markers of a batch, and records the dropped markers.
//!
//! Deduplication drops a marker while another server seems to scrape the series, because that server
//! either continues the series or sends its own marker. A stopped server does neither, so the marker
//! is [stored later](super::markers). It was acknowledged, so it outlives the series' summary, which
//! a failed write or a leader change resets.

use varve_block::ha::{HaDedup, Point};
use varve_wire::batch::SeriesId;

use super::stored::StoredSeries;
use super::{HaSender, ServerNumbers};
use crate::state::dropped_markers::{DroppedMarker, TenantMarkers};

/// The changes that one batch makes to its tenant's dropped markers.
pub(super) struct MarkerRecorder<'a> {
    pub(super) markers: &'a mut TenantMarkers,
    pub(super) sender: HaSender<'a>,
    /// The sender's number.
    pub(super) number: u16,
    /// The markers that must be durable before the batch is acknowledged. They include repeated
    /// markers, because the earlier batch may have failed.
    pub(super) recorded: Vec<DroppedMarker>,
}

impl MarkerRecorder<'_> {
    /// Returns whether to store a stale marker. Replaces [`HaDedup::accept`] for markers.
    pub(super) fn accept(
        &mut self,
        (series, stored): (&SeriesId, &StoredSeries<'_>),
        (summary, numbers): (&mut HaDedup, &ServerNumbers),
        sample: Point,
    ) -> bool {
        let (HaSender { server, pair, now_ms, .. }, time) = (self.sender, sample.time);
        // A rebuilt summary lacks the other server, and would accept a repeated marker.
        if let Some((marker, wait)) = self.markers.by_hash.get(&stored.hash)
            && (marker.sender, marker.time) == (server, time)
            && summary.newest() <= marker.follows
        {
            match wait.is_due {
                true => summary.end_series(time),
                false => self.recorded.push(marker.clone()),
            }
            return wait.is_due;
        }
        let is_accepted = summary.accept(self.number, sample, stored);
        let follows = summary.newest();
        let earlier = self.markers.by_hash.get(&stored.hash).map(|(marker, _)| marker);
        let earlier = earlier.filter(|earlier| earlier.follows == follows);
        if earlier.is_some_and(|earlier| earlier.other == server)
            && !summary.may_be_source(self.number)
        {
            self.set_other_ended(stored.hash, true);
        } else if time > follows
            && let Some(wait) = summary.marker_wait()
            && let Some(other) = numbers.server(wait.other)
        {
            let marker = DroppedMarker {
                series: series.clone(),
                time,
                follows,
                pair,
                sender: server,
                other,
                period: wait.period,
                has_other_ended: false,
                revision: earlier.map_or(0, |earlier| earlier.revision.saturating_add(1)),
            };
            self.recorded.push(marker.clone());
            self.markers.replace(stored.hash, marker, Some(now_ms));
        }
        is_accepted
    }

    /// Records whether the sender has ended a series, if the series' marker waits for the sender.
    pub(super) fn set_other_ended(&mut self, hash: u64, has_ended: bool) {
        if let Some((marker, wait)) = self.markers.by_hash.get_mut(&hash)
            && marker.other == self.sender.server
        {
            marker.has_other_ended = has_ended;
            marker.revision = marker.revision.saturating_add(1);
            wait.is_due &= has_ended;
            self.recorded.push(marker.clone());
        }
    }
}
