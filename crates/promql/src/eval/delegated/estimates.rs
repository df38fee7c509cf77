//! Requests the estimated reads of each part from its members.

use futures::StreamExt;
use varve_model::Error;

use super::requests::Requests;
use crate::ast::Expr;
use crate::engine::{EngineOptions, Query};
use crate::explain::Cost;
use crate::plan::{NodeId, Plan, PlannedPart};
use crate::source::{Estimate, Member};

/// Returns one estimate for each selector of `parts` and each member that evaluates the selector.
pub(crate) async fn estimates(
    options: &EngineOptions,
    (query, expr, plan): (&Query, &Expr, &Plan),
    members: &[Member],
    parts: &[PlannedPart<'_>],
) -> Result<Vec<(NodeId, Estimate)>, Error> {
    let requests =
        Requests { estimates_only: true, ..Requests::new(options, (query, expr, plan), members) };
    let (mut outputs, mut all) = (requests.send(parts), Vec::new());
    while let Some((slot, output)) = outputs.next().await {
        for (span, Cost { series, samples, bytes, requests, resolutions, .. }) in output?.costs {
            let id = parts[slot.part].ids.clone().find(|id| plan.nodes[*id].span == span);
            all.extend(
                id.map(|id| (id, Estimate { series, samples, bytes, requests, resolutions })),
            );
        }
    }
    Ok(all)
}
