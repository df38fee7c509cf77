//! The ways to read a block. A read of a corrupt block may fail, but its results must be well-formed.

use futures::TryStreamExt;
use futures::executor::block_on;
use varve_block::{CompactError, FILTER_FILE, FilterQuery, Result};
use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{Matcher, PageBuilder, TimeRange, WINDOW_MS};

use super::specimens::Block;

pub(super) const ALL: [fn(&Block) -> Result<()>; 6] =
    [samples, rollups, labels, statistics, extras, compaction];

/// A time range that includes only a part of each block.
const PART: TimeRange = TimeRange { start: WINDOW_MS / 4, end: WINDOW_MS / 2 };

/// Returns a selector that matches series in every block.
fn selector() -> Vec<Matcher> {
    vec![Matcher::equal("job", "node"), Matcher::equal("instance", "")]
}

fn resolution(block: &Block) -> Resolution {
    Resolution::from_ms(block.entry.resolution).unwrap_or_default()
}

fn samples(block: &Block) -> Result<()> {
    let reader = block.reader();
    // The second query uses the reader's caches.
    for (matchers, range) in [(Vec::new(), TimeRange::ALL), (selector(), PART)] {
        for series in block_on(reader.select(matchers, range).try_concat())? {
            let (floats, histograms) = series.decode(range)?;
            assert_eq!(floats.times.len(), floats.values.len());
            assert_eq!(histograms.times.len(), histograms.values.len());
            for times in [&floats.times, &histograms.times] {
                assert!(times.is_sorted_by(|a, b| a < b));
                assert!(times.iter().all(|time| (range.start..=range.end).contains(time)));
            }
        }
    }
    Ok(())
}

fn rollups(block: &Block) -> Result<()> {
    if resolution(block) == Resolution::Raw {
        return Ok(());
    }
    let reader = block.reader();
    let has_moments = resolution(block) == Resolution::Hour && !block.entry.lacks_moments;
    let needs = RollupNeeds { squares: has_moments, products: has_moments, ..RollupNeeds::ALL };
    for (matchers, range) in [(Vec::new(), TimeRange::ALL), (selector(), PART)] {
        for series in block_on(reader.select_rollups(matchers, range, needs).try_concat())? {
            let windows = series.decode(range)?.windows;
            assert_eq!([windows.floats.len(), windows.histograms.len()], [windows.len(); 2]);
        }
    }
    Ok(())
}

fn labels(block: &Block) -> Result<()> {
    let filter = FilterQuery::new(&selector());
    filter.check(block.entry.filter.as_ref());
    if let Some(file) = block.entry.files.get(FILTER_FILE) {
        block_on(filter.may_match_file(block, file.size));
    }
    let reader = block.reader();
    for matchers in [Vec::new(), selector()] {
        block_on(reader.label_names(matchers.clone(), &mut PageBuilder::default()))?;
        block_on(reader.label_values("job", matchers.clone(), &mut PageBuilder::default()))?;
        block_on(reader.series(matchers, 0).try_concat())?;
    }
    Ok(())
}

fn statistics(block: &Block) -> Result<()> {
    let reader = block.reader();
    block_on(reader.estimate(selector(), PART))?;
    block_on(reader.usage(Vec::new(), PART.into()).try_concat()).map(drop)
}

fn extras(block: &Block) -> Result<()> {
    let reader = block.reader();
    block_on(reader.exemplars(vec![Vec::new()], TimeRange::ALL))?;
    block_on(reader.metadata())?;
    block_on(reader.verify())
}

/// Checks that a failed compaction identifies the corrupt block, which is then quarantined.
fn compaction(block: &Block) -> Result<()> {
    match block.compact(resolution(block)) {
        Ok(_) => Ok(()),
        Err(CompactError::Source { error, .. }) => Err(error),
        Err(error) => panic!("the error does not identify the corrupt block: {error}"),
    }
}
