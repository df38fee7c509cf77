//! The annotations, statistics and measured costs that accompany the result of a shard.

use serde::{Deserialize, Serialize};

use crate::annotations::Annotation;
use crate::eval::context::Context;
use crate::explain::Cost;
use crate::plan::Plan;

/// The side effects of evaluating a shard, except for its sample counts.
#[derive(Serialize, Deserialize)]
pub(super) struct Report {
    pub(super) annotations: Vec<Annotation>,
    peak_samples: u64,
    /// The cost of each plan node. Empty unless the query enabled `analyze`.
    costs: Vec<Cost>,
}

impl Report {
    /// Takes the report of a finished evaluation.
    pub(super) fn take(ctx: &Context<'_>, plan: &Plan) -> Self {
        Self {
            annotations: ctx.take_annotations().into_iter().collect(),
            peak_samples: ctx.peak_samples(),
            costs: (0..plan.nodes.len()).filter_map(|node_id| ctx.cost(node_id)).collect(),
        }
    }

    /// Adds the report to the whole query. `has_own_series` is true for a hash range, whose series
    /// no other shard reads.
    pub(super) fn add_to(self, ctx: &Context<'_>, has_own_series: bool) {
        self.annotations.into_iter().for_each(|annotation| ctx.annotate(annotation));
        ctx.record_peak_samples(self.peak_samples);
        for (profile, cost) in ctx.profiles().iter().zip(&self.costs) {
            profile.add_shard(cost, has_own_series);
        }
    }
}
