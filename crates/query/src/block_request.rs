//! Skips the planned blocks that cannot add to the response of a request, and removes the fields
//! that the request does not use from the entries of the other blocks.
//!
//! This step follows the choice of resolutions and the recording of the coverage. Neither of them
//! depends on which blocks have [filters](varve_block::LabelFilter).

use std::collections::HashSet;

use varve_block::{BlockEntry, FILTER_FILE, FilterMatch, FilterQuery};
use varve_model::{Matcher, TimeRange};

/// The data that a request reads from blocks.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// Samples, rollups or their sizes.
    Samples,
    /// The numbers of series, samples and bytes, which are summed over all sources.
    Usage,
    /// The values of the given label. Without a label: label sets or label names.
    Labels(Option<&'a str>),
    /// The exemplars of the series that match any of the selectors.
    Exemplars(&'a [Vec<Matcher>]),
    /// Metric metadata.
    Metadata,
}

impl Purpose<'_> {
    /// Returns the part of a request's `range` whose data the result needs. A read of samples starts
    /// [one millisecond earlier](crate::select::with_start).
    pub(crate) fn needed(self, range: TimeRange) -> TimeRange {
        match self {
            Self::Samples => TimeRange::new(range.start.saturating_add(1), range.end),
            _ => range,
        }
    }
}

/// The block selection of one request in one catalog version.
pub(crate) struct BlockRequest<'a> {
    purpose: Purpose<'a>,
    /// The selectors, of which a series must match at least one.
    selectors: Vec<FilterQuery>,
    /// The fingerprints of the metadata files that are already being read.
    metadata: HashSet<(u64, u32)>,
}

impl<'a> BlockRequest<'a> {
    pub(crate) fn new(purpose: Purpose<'a>, matchers: &[Matcher]) -> Self {
        let selectors = match purpose {
            Purpose::Exemplars(all) => all.iter().map(|one| FilterQuery::new(one)).collect(),
            _ => vec![FilterQuery::new(matchers)],
        };
        Self { purpose, selectors, metadata: HashSet::new() }
    }

    /// Returns whether the request needs `block`, and reduces the entry to the fields that a
    /// store-gateway needs. `is_planned` specifies whether the plan reads the block.
    pub(crate) fn prepare(&mut self, block: &mut BlockEntry, is_planned: bool) -> bool {
        let filter = block.filter.take();
        let results = self.selectors.iter().map(|selector| selector.check(filter.as_ref()));
        let result = results.max().unwrap_or(FilterMatch::No);
        if result != FilterMatch::Undecided {
            // A store-gateway checks the filter file whenever the entry lists it.
            block.files.remove(FILTER_FILE);
        }
        block.sources.clear();
        match (self.purpose, &mut block.digests) {
            (Purpose::Labels(label), Some(digests)) => {
                digests.values.retain(|name, _| Some(name.as_str()) == label);
            }
            (_, digests) => *digests = None,
        }
        match self.purpose {
            Purpose::Samples | Purpose::Usage | Purpose::Labels(_) => result != FilterMatch::No,
            Purpose::Exemplars(_) => result != FilterMatch::No && block.has_exemplars(),
            Purpose::Metadata => {
                is_planned && block.metadata_fingerprint().is_some_and(|f| self.metadata.insert(f))
            }
        }
    }
}
