//! Data resolutions: raw samples, five-minute windows and one-hour windows.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::RollupNeeds;
use crate::TimeRange;

/// The time resolution of stored data. Finer resolutions sort first.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub enum Resolution {
    /// Raw samples.
    #[default]
    Raw,
    /// Five-minute windows.
    FiveMinutes,
    /// One-hour windows.
    Hour,
}

impl Resolution {
    /// All resolutions, finest first.
    pub const ALL: [Self; 3] = [Self::Raw, Self::FiveMinutes, Self::Hour];

    /// Returns the window length in milliseconds, or 0 for raw samples.
    pub fn ms(self) -> i64 {
        match self {
            Self::Raw => 0,
            Self::FiveMinutes => 5 * 60 * 1000,
            Self::Hour => 60 * 60 * 1000,
        }
    }

    /// Returns the resolution with the given window length in milliseconds. 0 means raw samples.
    pub fn from_ms(ms: i64) -> Option<Self> {
        Self::ALL.into_iter().find(|r| r.ms() == ms)
    }

    /// Returns whether this resolution provides everything requested by `needs`.
    pub fn has(self, needs: RollupNeeds) -> bool {
        self.has_moments() || !(needs.squares || needs.products)
    }

    /// Returns whether windows of this resolution store second moments: the sums of squares and
    /// products of float values and sample ages.
    pub(super) fn has_moments(self) -> bool {
        self != Self::FiveMinutes
    }

    /// Returns the window that contains `time`. For raw samples, this is a one-millisecond range.
    pub fn window(self, time: i64) -> TimeRange {
        TimeRange::aligned(time, self.ms().max(1))
    }
}

/// A set of resolutions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resolutions(u8);

impl Resolutions {
    /// Returns the union of both sets.
    #[must_use]
    pub fn union(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }

    /// Returns the resolutions in the set, finest first.
    pub fn iter(self) -> impl Iterator<Item = Resolution> {
        Resolution::ALL.into_iter().filter(move |r| self.0 & Self::from(*r).0 != 0)
    }
}

impl From<Resolution> for Resolutions {
    fn from(resolution: Resolution) -> Self {
        Self(1 << resolution as u8)
    }
}

/// Formats the resolution as `raw`, `5m` or `1h`.
impl fmt::Display for Resolution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Raw => "raw",
            Self::FiveMinutes => "5m",
            Self::Hour => "1h",
        })
    }
}
