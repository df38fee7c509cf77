//! Finds out whether source series and stored series come from the same server, by their samples.
//!
//! Two servers can have equal constant series, such as recorded counts. Only equal samples with
//! changing values therefore count as evidence. For a label value that the user has typed, or a label
//! that relabeling may have removed, similar values in most series are enough. The source may be the
//! other server of an HA pair.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use varve_block::EncodedSeries;
use varve_block::merge::merge_chunks;
use varve_model::rollup::Resolution;
use varve_model::{FloatSamples, Labels, TimeRange, WINDOW_MS};
use varve_runtime::spawn_blocking;
use varve_tsdb::block::BlockSeries;

use super::read::SeriesSet;
use super::{Import, Job};
use crate::error::Result;

/// An imported series, and a stored series that may have the same samples.
pub(super) struct Pair {
    pub(super) imported: Labels,
    pub(super) stored: Labels,
    /// The name of the pairs that are decided together.
    pub(super) group: String,
}

/// The times and the bits of the values of a series.
type Samples = BTreeSet<(i64, u64)>;

impl Import {
    /// Returns a group in which most `pairs` have the same samples. Compares the last two hours of
    /// `period` that the raw `jobs` of one stream contain. `sampled` is the number of imported series
    /// for which pairs were searched.
    pub(super) async fn same_samples(
        self: &Arc<Self>,
        jobs: &[Job],
        period: TimeRange,
        (pairs, sampled): (&[Pair], usize),
    ) -> Result<Option<String>> {
        let is_usable =
            |job: &&Job| job.resolution == Resolution::Raw && job.range.overlaps(&period);
        let Some(job) = jobs.iter().rfind(is_usable) else { return Ok(None) };
        let end = job.range.end.min(period.end);
        let range = TimeRange::new(job.range.start.max(end - WINDOW_MS), end);
        let wanted = pairs.iter().map(|pair| (pair.imported.clone(), Samples::new())).collect();
        let (import, owned) = (Arc::clone(self), job.clone());
        let source = spawn_blocking(move || import.source_samples(&owned, range, wanted)).await??;

        let mut by_stored = HashMap::<&Labels, Vec<(&Pair, Agreement)>>::new();
        for pair in pairs {
            by_stored.entry(&pair.stored).or_default().push((pair, Agreement::default()));
        }
        let series = SeriesSet::of(by_stored.keys().copied());
        let compare = |EncodedSeries { labels, chunks }: EncodedSeries| {
            let (floats, _) = merge_chunks(&chunks, range)?;
            for (pair, agreement) in by_stored.get_mut(&labels).into_iter().flatten() {
                agreement.add(&source[&pair.imported], &floats);
            }
            Ok(())
        };
        self.read_stored((job, &series), range, None, compare).await?;
        // Constant series such as `up` count only if the source has no others.
        let varying = source.values().filter(|samples| varies(samples)).count();
        let counted = if varying > 0 { sampled * varying / source.len() } else { sampled };
        let mut groups = BTreeMap::<&String, (i64, usize)>::new();
        for (Pair { imported, stored, group }, agreement) in by_stored.values().flatten() {
            let ((votes, similar), is_varying) =
                (groups.entry(group).or_default(), varies(&source[imported]));
            let mut typed = self.options.external_labels.keys();
            let is_suspect = typed.any(|name| imported.get(name) != stored.get(name))
                || (imported != stored
                    && stored.iter().all(|(name, value)| imported.get(name) == value));
            *similar +=
                usize::from(is_suspect && agreement.is_similar && (is_varying || varying == 0));
            *votes += if is_varying { agreement.vote() } else { 0 };
        }
        groups.retain(|_, (votes, similar)| *votes > 0 || 2 * *similar > counted);
        Ok(groups.pop_first().map(|(group, _)| group.clone()))
    }

    /// Adds the samples in `range` to the `wanted` series. Blocks the calling thread.
    fn source_samples(
        &self,
        job: &Job,
        range: TimeRange,
        mut wanted: HashMap<Labels, Samples>,
    ) -> Result<HashMap<Labels, Samples>> {
        for block in job.blocks.iter().filter(|block| block.range().overlaps(&range)) {
            self.source.read(block, range, &mut |series: BlockSeries| {
                let labels = job.relabeling.stored_labels(&series.labels, &block.meta);
                if let Some(all) = labels.and_then(|labels| wanted.get_mut(&labels)) {
                    all.extend(samples(&series.decode(range)?.0));
                }
                Ok(())
            })?;
        }
        Ok(wanted)
    }
}

/// The result of comparing the stored samples of one series with the source.
#[derive(Default)]
struct Agreement {
    has_samples: bool,
    /// Whether a stored value lies between the lowest and the highest value of the source.
    is_similar: bool,
    /// Whether the source has another value for a stored time.
    has_conflict: bool,
    /// The first samples with different values that both series have.
    shared: Samples,
}

impl Agreement {
    fn add(&mut self, source: &Samples, stored: &FloatSamples) {
        let values = || source.iter().map(|(_, bits)| f64::from_bits(*bits));
        let bounds = values().fold(f64::INFINITY, f64::min)..=values().fold(f64::MIN, f64::max);
        self.is_similar |= stored.values.iter().any(|value| bounds.contains(value));
        for sample @ (time, _) in samples(stored) {
            self.has_samples = true;
            if !source.contains(&sample) {
                self.has_conflict |= source.range((time, 0)..=(time, u64::MAX)).next().is_some();
            } else if self.shared.len() < 2 && self.shared.iter().all(|one| one.1 != sample.1) {
                self.shared.insert(sample);
            }
        }
    }

    /// Returns 1 for the same samples, -1 for other samples, and 0 without stored samples.
    fn vote(&self) -> i64 {
        if varies(&self.shared) && !self.has_conflict { 1 } else { -i64::from(self.has_samples) }
    }
}

fn samples(floats: &FloatSamples) -> impl Iterator<Item = (i64, u64)> {
    let numbers = floats.times.iter().zip(&floats.values).filter(|(_, value)| !value.is_nan());
    numbers.map(|(time, value)| (*time, value.to_bits()))
}

fn varies(samples: &Samples) -> bool {
    samples.first().is_some_and(|first| samples.iter().any(|other| other.1 != first.1))
}
