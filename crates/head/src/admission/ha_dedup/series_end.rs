//! Deduplicates the samples of a series that has left its head. If they arrive in order, the
//! [`SeriesEnd`] is enough, and no stored sample is read.

use varve_block::ha::{HaDedup, Point};
use varve_model::TenantId;
use varve_wire::batch::SeriesId;

use super::HaDeduplicator;
use crate::MovedSeries;
use crate::series::end::SeriesEnd;
use crate::series::writer::ServerId;
use crate::state::tenant::Tenant;

impl SeriesEnd {
    /// Returns the end of a batch's series, if the head has recently released or received it.
    pub(super) fn of(tenant: Option<&Tenant>, id: &SeriesId) -> Option<Self> {
        let SeriesId::New(labels) = id else { return None };
        tenant?.active.released_end(labels)
    }

    /// Returns the summary of the series, in which its writer has the number `source`. Returns
    /// `None` if the interval is unknown.
    pub(super) fn summary(self, source: u16) -> Option<HaDedup> {
        (self.interval > 0).then(|| HaDedup::resume_steady(source, self.newest, self.interval))
    }

    /// Returns whether a sample of `server` needs no comparison with stored samples.
    pub(super) fn decides(self, server: ServerId, sample: Point) -> bool {
        const WRITER: u16 = 1;
        let Some((writer, summary)) = self.writer.server().zip(self.summary(WRITER)) else {
            return false;
        };
        let replica = WRITER + u16::from(server != writer);
        // The writer may have sent another sample to the earlier head after the handover.
        !summary.is_takeover(replica, sample.time) && !summary.needs_history(replica, sample)
    }
}

impl HaDeduplicator {
    /// Sets the known intervals of series that are handed over. Each series is given with its label
    /// hash, and was read in the log term `term`.
    pub(crate) fn set_intervals(
        &self,
        id: &TenantId,
        term: u64,
        series: &mut [(u64, MovedSeries)],
    ) {
        let tenants = self.tenants.lock();
        let failures = self.sequencer.failures();
        let Some(ha) = tenants.get(id).filter(|ha| ha.is_current(term, failures)) else { return };
        for (hash, moved) in series {
            let summary =
                ha.summaries.get_by_hash(*hash).filter(|known| known.newest() == moved.newest);
            moved.interval = summary.and_then(HaDedup::steady_interval).unwrap_or(0);
        }
    }
}
