//! Divides an export into UTC days, and finds the days that may have samples.

use std::collections::BTreeSet;
use std::fmt;

use varve_model::date::{CivilTime, days_since_epoch};
use varve_model::rollup::Resolution;
use varve_model::{DAY_MS, METRIC_NAME, MatchOp, Matcher, TimeRange};

use super::{ParquetExport, ParquetOptions};
use crate::error::Result;
use crate::ingesters::Ingester;

/// A UTC day, as the number of days since the epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Day(i64);

impl Day {
    /// Parses `YYYY-MM-DD`.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut parts = text.rsplitn(3, '-').map(|part| part.parse::<i32>().ok().map(i64::from));
        let (day, month, year) = (parts.next()??, parts.next()??, parts.next()??);
        days_since_epoch(year, month, day).map(Self)
    }
}

/// Formats the day as `YYYY-MM-DD`.
impl fmt::Display for Day {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let CivilTime { year, month, day, .. } = CivilTime::from_unix(self.0 * (DAY_MS / 1000));
        write!(f, "{year:04}-{month:02}-{day:02}")
    }
}

impl ParquetOptions {
    /// Returns the selected part of the days from `first` to `last`, inclusive.
    pub(super) fn range_of(&self, first: Day, last: Day) -> TimeRange {
        let start = first.0.saturating_mul(DAY_MS).max(self.start.unwrap_or(i64::MIN));
        let end = (last.0 + 1).saturating_mul(DAY_MS).min(self.end.unwrap_or(i64::MAX));
        let shift = i64::from(self.resolution == Resolution::Raw);
        TimeRange::new(start.saturating_sub(shift), end.max(start).saturating_sub(shift))
    }

    /// Returns the day of a sample. A window that ends at midnight belongs to the preceding day.
    fn day_of(&self, time: i64) -> Day {
        let shift = i64::from(self.resolution != Resolution::Raw);
        Day(time.saturating_sub(shift).div_euclid(DAY_MS))
    }
}

impl ParquetExport {
    /// Returns the days of the time range on which the tenant may have samples, and the days that
    /// are already archived.
    pub(crate) async fn days(&self) -> Result<BTreeSet<Day>> {
        let (options, mut days) = (&self.options, BTreeSet::new());
        for (ingester, _) in self.leaders().await? {
            days.extend(self.ingester_days(&ingester).await?);
        }
        for block in self.catalog.refresh(&options.tenant).await?.all_blocks().await? {
            let (first, last) = (options.day_of(block.min_time), options.day_of(block.max_time));
            let spanned = (first.0..=last.0).map(Day);
            days.extend(spanned.filter(|day| !options.range_of(*day, *day).is_empty()));
        }
        days.extend(self.destination.days().await?);
        Ok(days)
    }

    /// Finds the days of an ingester's samples by bisection, because a head accepts samples of any
    /// age.
    async fn ingester_days(&self, ingester: &Ingester) -> Result<Vec<Day>> {
        let (options, mut days) = (&self.options, Vec::new());
        let any_name = Matcher::new(MatchOp::Regex, METRIC_NAME, ".*")?;
        let mut periods = vec![(options.day_of(i64::MIN), options.day_of(i64::MAX))];
        while let Some((first, last)) = periods.pop() {
            let (range, mut has_samples) = (options.range_of(first, last), false);
            for selector in options.selectors.iter().filter(|_| !range.is_empty()) {
                let matcher = selector.first().unwrap_or(&any_name);
                ingester
                    .series((&options.tenant, range), matcher, 1, |_| has_samples = true)
                    .await?;
            }
            if has_samples && first == last {
                days.push(first);
            } else if has_samples {
                let middle = (first.0 + last.0).div_euclid(2);
                periods.extend([(first, Day(middle)), (Day(middle + 1), last)]);
            }
        }
        Ok(days)
    }
}
