//! The newest end of a series that has left its head, from which HA deduplication resumes.

use super::writer::Writer;

/// The newest sample of a released or moved series.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SeriesEnd {
    /// The timestamp of the sample, or 0 if it is unknown.
    pub(crate) newest: i64,
    pub(crate) writer: Writer,
    /// The [steady interval](varve_block::ha::HaDedup::steady_interval) before the sample, or 0 if it is unknown.
    pub(crate) interval: u32,
}
