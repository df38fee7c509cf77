//! Presents native histograms with custom buckets as classic series
//! (`promql-native-histograms-as-classic`).
//!
//! A selector for `x_bucket`, `x_count` or `x_sum` makes two reads. It returns the stored series,
//! followed by the series converted from the histograms named `x`. As in Prometheus, a stored series
//! and a converted series may have equal labels.

mod convert;
mod windows;

use std::sync::Arc;

use varve_model::rollup::{Resolution, RollupNeeds};
use varve_model::{METRIC_NAME, MatchOp, Matcher};

use crate::engine::EngineOptions;
use crate::source::{Rollups, Selection};

/// The label that holds the upper bound of a classic bucket.
const BUCKET_LABEL: &str = "le";

/// The part of a histogram that a classic metric holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Component {
    Buckets,
    Count,
    Sum,
}

/// The conversion of native histograms for one selector.
#[derive(Clone, Debug)]
pub struct Conversion {
    /// The name of the classic metric.
    name: Arc<str>,
    component: Component,
    /// The matchers for the `le` label of the converted series.
    bound_matchers: Arc<[Matcher]>,
    native_matchers: Arc<[Matcher]>,
}

impl Conversion {
    /// Returns the conversion for a selector, or `None` if the feature is disabled or the selector
    /// does not name exactly one classic histogram metric.
    pub fn of(options: &EngineOptions, matchers: &[Matcher]) -> Option<Self> {
        if !options.histograms_as_classic {
            return None;
        }
        let (names, others): (Vec<_>, Vec<_>) =
            matchers.iter().partition(|m| m.name() == METRIC_NAME);
        let name = match names[..] {
            [only] if only.op() == MatchOp::Equal => only.value(),
            _ => return None,
        };
        let (bounds, mut native): (Vec<_>, Vec<_>) =
            others.into_iter().cloned().partition(|m| m.name() == BUCKET_LABEL);
        let (base, suffix) = name.rsplit_once('_').filter(|(base, _)| !base.is_empty())?;
        let component = match suffix {
            "bucket" => Component::Buckets,
            _ if !bounds.iter().all(Matcher::matches_empty) => return None,
            "count" => Component::Count,
            "sum" => Component::Sum,
            _ => return None,
        };
        native.extend([Matcher::equal(METRIC_NAME, base), Matcher::equal(BUCKET_LABEL, "")]);
        Some(Self {
            name: name.into(),
            component,
            bound_matchers: bounds.into(),
            native_matchers: native.into(),
        })
    }

    /// Returns the matchers that select the native histograms.
    pub fn native_matchers(&self) -> &[Matcher] {
        &self.native_matchers
    }

    /// Returns the read of native histograms that accompanies the read `stored`.
    ///
    /// The read prefers raw samples, because rollups do not describe each bucket. It includes older
    /// samples for an instant query, because the newest sample may lack a bucket.
    pub(crate) fn native_selection(&self, stored: &Selection) -> Selection {
        let needs = RollupNeeds { samples: true, sum: true, ..RollupNeeds::default() };
        let rollups = Rollups { coarsest: Resolution::Raw, needs, ..stored.rollups.clone() };
        Selection::new(Arc::clone(&self.native_matchers), stored.range, rollups)
    }
}

/// Returns all reads of a selector: `stored`, and the read of native histograms if there is one.
pub(crate) fn selections(options: &EngineOptions, stored: Selection) -> Vec<Selection> {
    let native = Conversion::of(options, &stored.matchers).map(|c| c.native_selection(&stored));
    [stored].into_iter().chain(native).collect()
}
