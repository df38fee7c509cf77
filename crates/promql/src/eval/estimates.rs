//! The estimated reads of a plan's selectors, from the source and from its members.

use std::ops::RangeInclusive;
use std::sync::Arc;

use futures::future::{try_join, try_join_all};
use varve_model::{Error, Labels};

use super::delegated;
use crate::ast::{Expr, Span};
use crate::engine::{EngineOptions, Query};
use crate::explain::Cost;
use crate::plan::{Leaf, NodeId, Plan, PlannedPart, Restrictions};
use crate::source::{Estimate, SeriesSource};

/// Largest estimate that is replaced by a count. Counting lists the label sets of all series.
const MAX_COUNTED_SERIES: u64 = 100_000;

/// The storage estimates for the selectors of a plan.
pub(crate) struct Estimates {
    /// The estimate of each selector, indexed by plan node.
    pub(super) reads: Vec<Option<Estimate>>,
    /// The plan nodes of each part, with the labels of its members.
    parts: Vec<(RangeInclusive<NodeId>, Vec<String>)>,
}

impl Estimates {
    /// Requests the estimates for all selectors concurrently. Storage estimates count a series
    /// once for each block that contains it, so the series are counted separately if there are few, or
    /// if the query sets `exact_series_count`.
    pub(crate) async fn fetch(
        options: &EngineOptions,
        (query, expr, plan): (&Query, &Expr, &Plan),
        source: &Arc<dyn SeriesSource>,
    ) -> Result<Self, Error> {
        let members = source.members();
        let parts = plan.divide(options, members, &Restrictions::default());
        let is_own = |leaf: &Leaf| !parts.iter().any(|part| part.ids.contains(&leaf.node_id));
        let own = plan.reads(options).into_iter().filter(is_own).map(|leaf| async move {
            let mut estimate = source.estimate(leaf.selection.clone()).await?;
            if query.exact_series_count || estimate.series <= MAX_COUNTED_SERIES {
                estimate.series = source.count(leaf.selection).await?;
            }
            Ok::<_, Error>((leaf.node_id, estimate))
        });
        let own = try_join_all(own.collect::<Vec<_>>());
        let delegated = delegated::estimates(options, (query, expr, plan), members, &parts);
        let (own, delegated) = try_join(own, delegated).await?;
        let mut reads = vec![None; plan.nodes.len()];
        for (node_id, estimate) in own.into_iter().chain(delegated) {
            reads[node_id] = Some(estimate.and(reads[node_id].unwrap_or_default()));
        }
        let name = |member: &usize| {
            let labels = members[*member].labels.iter();
            labels.fold(Labels::empty(), |all, label| label.add(&all)).to_string()
        };
        let describe = |part: PlannedPart<'_>| {
            // The only member of a source has no labels if its stores differ only in their periods.
            let labeled = part.members.iter().filter(|member| !members[**member].labels.is_empty());
            (part.ids, labeled.map(name).collect())
        };
        Ok(Self { reads, parts: parts.into_iter().map(describe).collect() })
    }

    /// Returns the labels of the members that evaluate a plan node.
    pub(super) fn members(&self, id: NodeId) -> Vec<String> {
        let part = self.parts.iter().find(|(ids, _)| ids.contains(&id));
        part.map(|(_, members)| members.clone()).unwrap_or_default()
    }

    /// Returns the estimates by the positions of their selectors.
    pub(super) fn costs(&self, plan: &Plan) -> Vec<(Span, Cost)> {
        let cost = |Estimate { series, samples, bytes, requests, resolutions }| Cost {
            series,
            samples,
            bytes,
            requests,
            resolutions,
            ..Cost::default()
        };
        let all = plan.nodes.iter().zip(&self.reads);
        all.filter_map(|(node, read)| Some((node.span, cost((*read)?)))).collect()
    }
}
