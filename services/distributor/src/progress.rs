//! Records how far a sender has delivered a random sample of its series.
//!
//! A sender distributes its series over parallel queues, which lag by different amounts. The sample
//! contains series of each queue. All distributors select the same series, so the sender monitor can
//! combine their reports.

use std::collections::HashMap;

use varve_model::{Histogram, is_stale};
use varve_service::sampled_series_id;
use varve_wire::remote_write::RawSeries;
use varve_wire::v1;

/// Maximum number of sampled series of one sender. The sample is halved when it exceeds this size.
const MAX_SERIES: usize = 128;
/// Time without writes after which a series leaves the sample.
const MAX_IDLE_MS: i64 = 10 * 60_000;

/// Returns the ID of a series from its labels as they were sent. The ID omits the replica labels, so
/// both replicas of an HA pair have the same sample.
pub(crate) fn series_id(pairs: &[(&str, &str)], replica_labels: &[String]) -> u64 {
    let is_shared = |(name, _): &&(&str, &str)| replica_labels.iter().all(|label| label != name);
    sampled_series_id(pairs.iter().filter(is_shared).copied())
}

/// Returns the highest sampling level that includes the series. Each level includes half of the
/// series of the level below.
pub(crate) fn rank(series_id: u64) -> u8 {
    series_id.trailing_zeros() as u8
}

/// Returns the progress that the samples of a request represent. Ignores timestamps after `limit`.
pub(crate) fn observe(id: u64, raw: &RawSeries<'_>, limit: i64) -> Option<v1::SeriesProgress> {
    let floats = raw.floats.iter().map(|s| (s.time, is_stale(s.value)));
    let histograms =
        raw.histograms.iter().map(|h| (h.time, h.value.as_ref().is_ok_and(Histogram::is_stale)));
    let samples = floats.chain(histograms).filter(|(time, _)| *time <= limit);
    let all = samples.map(|(newest_ms, has_ended)| v1::SeriesProgress {
        id,
        newest_ms,
        interval_ms: 0,
        has_ended,
    });
    all.reduce(advance)
}

/// Combines the known progress of a series with the progress of a later write.
fn advance(known: v1::SeriesProgress, new: v1::SeriesProgress) -> v1::SeriesProgress {
    match (new.newest_ms.saturating_sub(known.newest_ms), new.interval_ms) {
        (..=0, _) => known,
        (interval_ms, 0) => v1::SeriesProgress { interval_ms, ..new },
        _ => new,
    }
}

/// The sampled series of one sender.
#[derive(Debug, Default)]
pub(crate) struct SeriesSample {
    /// The lowest [`rank`] in the sample.
    level: u8,
    /// The progress of each series and the time of its last write, by series ID.
    series: HashMap<u64, (v1::SeriesProgress, i64)>,
}

impl SeriesSample {
    pub(crate) fn level(&self) -> u8 {
        self.level
    }

    /// Records samples that Varve has acknowledged.
    pub(crate) fn record(&mut self, new: v1::SeriesProgress, now_ms: i64) {
        if rank(new.id) < self.level {
            return;
        }
        let (known, written_ms) = self.series.entry(new.id).or_insert((new, now_ms));
        (*known, *written_ms) = (advance(*known, new), now_ms);
        while self.series.len() > MAX_SERIES {
            self.level += 1;
            self.series.retain(|id, _| rank(*id) >= self.level);
        }
    }

    /// Removes idle series. If few series remain, the sample then grows with the next writes.
    pub(crate) fn expire(&mut self, now_ms: i64) {
        let before = self.series.len();
        self.series.retain(|_, (_, written_ms)| now_ms - *written_ms < MAX_IDLE_MS);
        if self.series.len() < before.min(MAX_SERIES / 4) {
            let missing_levels = (MAX_SERIES / 2 / self.series.len().max(1)).ilog2();
            self.level = self.level.saturating_sub(missing_levels as u8);
        }
    }

    pub(crate) fn series(&self) -> Vec<v1::SeriesProgress> {
        self.series.values().map(|(progress, _)| *progress).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(sample: &mut SeriesSample, series: impl Iterator<Item = u32>, now_ms: i64) {
        for number in series {
            let id = series_id(&[("__name__", "up"), ("instance", &number.to_string())], &[]);
            let progress = v1::SeriesProgress { id, newest_ms: now_ms, ..Default::default() };
            sample.record(progress, now_ms);
        }
    }

    fn ids(sample: &SeriesSample) -> Vec<u64> {
        let mut ids: Vec<u64> = sample.series().iter().map(|series| series.id).collect();
        ids.sort_unstable();
        ids
    }

    #[test]
    fn distributors_select_the_same_bounded_sample() {
        let (mut first, mut second) = (SeriesSample::default(), SeriesSample::default());
        write(&mut first, 0..20_000, 0);
        write(&mut second, (0..20_000).rev(), 0);
        assert_eq!(ids(&first), ids(&second));
        assert!((MAX_SERIES / 4..=MAX_SERIES).contains(&ids(&first).len()));
    }

    #[test]
    fn sample_grows_again_after_a_cardinality_spike() {
        let mut sample = SeriesSample::default();
        write(&mut sample, 0..20_000, 0);
        for now_ms in [MAX_IDLE_MS - 15_000, MAX_IDLE_MS] {
            sample.expire(now_ms);
            write(&mut sample, 0..100, now_ms);
        }
        assert!(ids(&sample).len() >= 15, "{}", ids(&sample).len());
    }
}
