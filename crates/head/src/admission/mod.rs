//! The checks that the leader applies to a batch before it proposes the batch to the log: series
//! limits, memory and HA deduplication.
//!
//! These checks depend on the clock, the settings and state that only the leader has. They are not
//! repeated when an entry is applied (invariant W-2), so only [`crate::partition`] imports this module.

mod append;
mod group_limit;
mod ha_dedup;
mod memory;
mod rule_reserve;
mod sequencer;
mod series_limit;
mod skipped;

use std::sync::Arc;

pub use self::append::AppendContext;
pub(crate) use self::append::append;
use self::group_limit::ProposedSeries;
pub use self::group_limit::{GroupLimits, GroupSetting};
use self::ha_dedup::HaDeduplicator;
pub use self::ha_dedup::{ShippedQuery, ShippedSamples};
pub use self::memory::{MemoryGrant, SeriesMemory, SeriesOrigin};
use self::rule_reserve::RuleReserves;
use self::series_limit::SeriesReservations;

/// The state of the checks. It is neither replicated nor stored.
#[derive(Default)]
pub(crate) struct Admission {
    reserved: SeriesReservations,
    proposed_series: Arc<ProposedSeries>,
    pub(crate) rule_reserves: RuleReserves,
    pub(crate) ha_dedup: HaDeduplicator,
}
