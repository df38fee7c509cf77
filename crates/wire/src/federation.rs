//! The extensions of the Prometheus API that a Varve cluster uses to read another Varve cluster.
//!
//! Different releases exchange these headers and messages, so their format must stay compatible.

use varve_model::rollup::{Resolution, Windows};
use varve_model::{HistogramSamples, Omission, Omissions, Severity, TimeRange, TimeRanges};

use crate::prompb::v1::{VarveOmissions, VarveWindows};

/// The request header that restricts a query to the cluster's own series, without federated clusters.
pub const OWN_DATA_HEADER: &str = "x-varve-own-data";
/// The request header with which a streamed remote read requests rollup windows. Its value is a
/// [`RollupNeeds`](varve_model::rollup::RollupNeeds) in JSON.
pub const ROLLUP_COLUMNS_HEADER: &str = "x-varve-rollup-columns";
/// The response header that lists the periods that a cluster reads only from its federated sources.
/// A request with [`OWN_DATA_HEADER`] lacks their samples.
pub const EXTERNAL_PERIODS_HEADER: &str = "x-varve-external-periods";

/// Formats the value of [`EXTERNAL_PERIODS_HEADER`]: `start/end` in milliseconds, separated by commas.
pub fn periods(times: &TimeRanges) -> String {
    let all = times.as_slice().iter().map(|time| format!("{}/{}", time.start, time.end));
    all.collect::<Vec<_>>().join(",")
}

/// Parses the output of [`periods`], and skips malformed entries.
pub fn read_periods(text: &str) -> TimeRanges {
    let period = |text: &str| {
        let (start, end) = text.split_once('/')?;
        Some(TimeRange::new(start.parse().ok()?, end.parse().ok()?))
    };
    text.split(',').filter_map(period).collect()
}

/// Converts omissions to their message, which keeps only their severities and texts.
pub fn omissions(all: &Omissions) -> VarveOmissions {
    let mut message = VarveOmissions::default();
    for (kind, text) in all.iter() {
        let list = match kind.severity() {
            Severity::Missing => &mut message.missing,
            Severity::Outdated => &mut message.outdated,
            Severity::Estimated => &mut message.estimated,
        };
        list.push(text.to_owned());
    }
    message
}

/// Converts the message of a remote cluster to omissions.
pub fn read_omissions(
    VarveOmissions { missing, outdated, estimated }: VarveOmissions,
) -> Omissions {
    let lists = [
        (Severity::Missing, missing),
        (Severity::Outdated, outdated),
        (Severity::Estimated, estimated),
    ];
    let entries = |(severity, texts): (_, Vec<_>)| {
        texts.into_iter().map(move |text| (Omission::of_remote(severity), text))
    };
    lists.into_iter().flat_map(entries).collect()
}

/// Converts rollup windows to their message and their histogram sums, which are sent as chunks.
pub fn windows(all: Windows) -> (VarveWindows, HistogramSamples) {
    let message = VarveWindows {
        ends: all.ranges.iter().map(|range| range.end).collect(),
        lengths_ms: all.ranges.iter().map(|range| range.end - range.start).collect(),
        floats: all.floats,
        histograms: all.histograms,
        changes: all.changes,
        decreases: all.decreases,
        reset_corrections: all.reset_corrections,
        min: all.min,
        max: all.max,
        sum: all.sum,
        squares: all.squares,
        ages: all.ages,
        age_squares: all.age_squares,
        products: all.products,
        is_imported: all.is_imported,
    };
    (message, all.histogram_sums)
}

/// Reverses [`windows`]. Returns `None` if the columns do not describe aligned windows in time order.
pub fn read_windows(message: VarveWindows, histogram_sums: HistogramSamples) -> Option<Windows> {
    let window = |(end, length): (&i64, &i64)| {
        let resolution = Resolution::from_ms(*length).filter(|one| *one != Resolution::Raw)?;
        Some(resolution.window(*end)).filter(|at| at.end == *end && at.end - at.start == *length)
    };
    let all = Windows {
        ranges: message.ends.iter().zip(&message.lengths_ms).map(window).collect::<Option<_>>()?,
        floats: message.floats,
        histograms: message.histograms,
        changes: message.changes,
        decreases: message.decreases,
        reset_corrections: message.reset_corrections,
        min: message.min,
        max: message.max,
        sum: message.sum,
        squares: message.squares,
        ages: message.ages,
        age_squares: message.age_squares,
        products: message.products,
        histogram_sums,
        is_imported: message.is_imported,
    };
    // The lengths of each column and of the column that must accompany it.
    let columns = [
        (all.len(), all.floats.len()),
        (all.len(), all.histograms.len()),
        (all.changes.len(), all.len()),
        (all.decreases.len(), all.reset_corrections.len()),
        (all.reset_corrections.len(), all.decreases.len()),
        (all.min.len(), all.len()),
        (all.max.len(), all.len()),
        (all.sum.len(), all.min.len()),
        (all.squares.len(), all.len()),
        (all.ages.len(), all.len()),
        (all.age_squares.len(), all.ages.len()),
        (all.products.len(), all.age_squares.len()),
    ];
    let is_valid =
        columns.iter().all(|lengths| lengths.0 == 0 || *lengths == (all.len(), all.len()))
            && all.ranges.is_sorted_by(|a, b| a.end <= b.start);
    (is_valid && !all.is_empty()).then_some(all)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use varve_model::FloatSamples;
    use varve_model::rollup::Rollup;

    use super::*;

    proptest! {
        #[test]
        fn windows_round_trip_and_damaged_columns_are_rejected(samples in 100..900_i64, column in 0..5) {
            let (mut floats, mut rollup) = (FloatSamples::default(), Rollup::default());
            (0..samples).for_each(|at| floats.push(at * 60_000, (at % 7) as f64, 0));
            rollup.extend(Resolution::Hour, &floats, &HistogramSamples::default());
            let (mut message, sums) = windows(rollup.windows.clone());
            prop_assert_eq!(read_windows(message.clone(), sums.clone()), Some(rollup.windows));
            match column {
                0 => message.ends.reverse(),
                1 => message.ends[0] = i64::MIN,
                2 => message.floats.clear(),
                3 => message.ages.clear(),
                _ => drop(message.max.pop()),
            }
            prop_assert_eq!(read_windows(message, sums), None);
        }
    }
}
