//! Writes the history of the workload as Prometheus blocks, and loads the blocks into a server.

use std::io;
use std::ops::Range;
use std::path::Path;

use ulid::Ulid;
use varve_model::{FloatSamples, HistogramSamples, Labels};
use varve_tsdb::block::{BlockMeta, BlockWriter};
use varve_tsdb::{StartTimestamps, chunks};

use super::workload::{SERIES_PER_TARGET, Target, Workload};
use super::{EVALUATION_INTERVAL_MS, rules};
use crate::clock::DAY_MS;
use crate::cost::client::concurrently;
use crate::cost::history::populate::{compact, import_command};
use crate::cost::process::{Process, empty_dir, link};
use crate::cost::setup::Setup;

/// The recorded error ratio of a healthy service.
const HEALTHY_ERROR_RATIO: f64 = 1e-4;

/// The origin of a series' samples.
enum Source<'a> {
    /// The counter of a target with the given index.
    Counter(&'a Target, usize),
    /// The rule that records the five-minute error ratio of an SLO.
    ErrorRatio,
}

/// Writes the samples before `end_ms` to `dir`, with one block for each calendar day.
pub(super) fn write(workload: &Workload, end_ms: i64, dir: &Path) -> io::Result<()> {
    let mut series = Vec::new();
    let mut add = |labels, source| {
        Labels::from_pairs(labels)
            .map(|labels| series.push((labels, source)))
            .map_err(io::Error::other)
    };
    for target in &workload.targets {
        for counter in 0..SERIES_PER_TARGET {
            add(target.counter_labels(counter), Source::Counter(target, counter))?;
        }
    }
    for slo in 0..workload.slos {
        add(rules::error_ratio_labels(slo), Source::ErrorRatio)?;
    }
    series.sort_unstable_by(|a, b| a.0.cmp(&b.0));

    let start_ms = workload.start_ms;
    let days = (start_ms - start_ms % DAY_MS..end_ms).step_by(DAY_MS as usize);
    let periods: Vec<_> = days.map(|day| day.max(start_ms)..(day + DAY_MS).min(end_ms)).collect();
    concurrently(periods.len(), |n| write_block(workload, &series, &periods[n], dir)).map(drop)
}

fn write_block(
    workload: &Workload,
    series: &[(Labels, Source<'_>)],
    period: &Range<i64>,
    dir: &Path,
) -> io::Result<()> {
    let ulid = Ulid::from_parts(period.start as u64, 1).to_string();
    let dir = dir.join(&ulid);
    std::fs::create_dir_all(&dir)?;
    let mut writer = BlockWriter::create(&dir).map_err(io::Error::other)?;
    let (mut floats, no_histograms) = (FloatSamples::default(), HistogramSamples::default());
    for (labels, source) in series {
        match *source {
            Source::Counter(target, counter) => {
                floats.times = workload.scrape_times(target, period);
                let value = |ms: &i64| workload.value(target, counter, *ms);
                floats.values = floats.times.iter().map(value).collect();
            }
            Source::ErrorRatio => {
                floats.times = period.clone().step_by(EVALUATION_INTERVAL_MS as usize).collect();
                floats.values = vec![HEALTHY_ERROR_RATIO; floats.times.len()];
            }
        }
        let encoded: Result<Vec<_>, _> =
            chunks(&floats, &no_histograms, StartTimestamps::Dropped).collect();
        writer.push(labels, &encoded.map_err(io::Error::other)?).map_err(io::Error::other)?;
    }
    let (min_time, max_time) = (period.start, period.end);
    let meta = BlockMeta { ulid, min_time, max_time, ..BlockMeta::default() };
    writer.finish(meta).map(drop).map_err(io::Error::other)
}

/// Replaces the data of a stopped server with `blocks`. Varve imports and compacts the blocks, and
/// Prometheus uses them directly.
pub(super) fn load(blocks: &Path, setup: &Setup) -> io::Result<()> {
    empty_dir(&setup.dir)?;
    if !setup.kind.is_varve() {
        return link(blocks, &setup.dir.join("data"));
    }
    Process::try_start("import", &setup.dir, &mut import_command(blocks, setup))?.wait()?;
    compact(setup)
}
