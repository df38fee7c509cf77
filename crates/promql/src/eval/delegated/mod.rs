//! Evaluation of a query whose series belong to several clusters or tenants
//! (docs/design/federation.md).
//!
//! The plan is divided into parts. All parts are requested at once, so a query needs one round trip
//! to each member. The remaining operators then use the merged results as their input.

mod codec;
mod estimates;
mod guests;
mod merge;
mod requests;

use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;

use futures::future::try_join;
use futures::stream::{self, StreamExt};
use varve_model::{Error, ErrorKind};

pub(super) use self::estimates::estimates;
use self::merge::Received;
use self::requests::Requests;
use super::attempt::Restart;
use super::context::{Context, locked};
use super::row::Batch;
use super::sample_stats::Counts;
use super::stream::BatchStream;
use crate::annotations::Annotations;
use crate::ast::Expr;
use crate::engine::{Query, is_query_error};
use crate::plan::{Node, NodeId, Plan, PlannedPart, Restrictions};
use crate::value::{QueryOutput, QueryValue};

/// The way in which one attempt divides a query.
#[derive(Clone, Default)]
pub(super) struct Delegation {
    pub(super) restrictions: Restrictions,
    /// Whether to check all selectors for guest series before the plan is divided.
    pub(super) checks_guests: bool,
    /// Whether the members must count series and samples exactly, instead of returning upper bounds.
    pub(super) counts_exactly: bool,
}

/// The merged results of the parts of a query.
pub(crate) struct PartResults {
    /// The IDs of the plan nodes of each part.
    ids: Vec<RangeInclusive<NodeId>>,
    /// The results that have not been used yet, by the plan node of their part.
    results: Mutex<HashMap<NodeId, Result<Batch, Error>>>,
}

/// Returns whether members have evaluated the plan node `id`.
pub(super) fn covers(ctx: &Context<'_>, id: NodeId) -> bool {
    ctx.parts.get().is_some_and(|parts| parts.ids.iter().any(|ids| ids.contains(&id)))
}

/// Returns the result of a node if it is a part.
pub(super) fn rows<'a>(ctx: &Context<'_>, node: &Node) -> Option<BatchStream<'a>> {
    let result = locked(&ctx.parts.get()?.results).remove(&node.id)?;
    Some(stream::iter([result]).boxed())
}

/// Has the members evaluate their parts, and stores the results in `ctx`. Returns the result of the
/// query if the members have evaluated all of it.
pub(super) async fn evaluate_parts(
    ctx: &Context<'_>,
    (query, expr, plan): (&Query, &Expr, &Plan),
    delegation: &Delegation,
) -> Result<Option<QueryValue>, Error> {
    let (members, mut restrictions) = (ctx.source.members(), delegation.restrictions.clone());
    if delegation.checks_guests {
        restrictions.with_guests = Some(guests::find(members, plan).await?);
    }
    let parts = plan.divide(ctx.options, members, &restrictions);
    let is_whole = matches!(&parts[..], [PlannedPart { node, merged_by: None, .. }] if node.id == plan.root.id)
        && !query.analyze;
    let is_exact = delegation.counts_exactly || query.exact_stats;
    let requests = Requests {
        is_operand: !is_whole,
        rejects_guests: !delegation.checks_guests,
        is_exact,
        ..Requests::new(ctx.options, (query, expr, plan), members)
    };
    let no_guests = async {
        match !delegation.checks_guests && guests::exist_elsewhere(members, plan, &parts).await? {
            true => Err(ctx.restart(Restart::WithGuestCheck)),
            false => Ok(()),
        }
    };
    let (received, ()) =
        try_join(receive(ctx, &requests, &parts, &restrictions), no_guests).await?;

    let (mut results, mut effects, mut unmerged) = (HashMap::new(), Vec::new(), Vec::new());
    let mut whole = None;
    for (part, received) in parts.iter().zip(received) {
        let mut received = match received {
            Ok(received) => received,
            Err(error) => {
                results.insert(part.node.id, Err(error));
                continue;
            }
        };
        effects.push((part, received.take_effects()));
        if is_whole {
            whole = Some(received.into_value(ctx, query).await?);
            continue;
        }
        match received.into_batch(ctx, part, &effects[effects.len() - 1].1).await? {
            Some(batch) => drop(results.insert(part.node.id, Ok(batch))),
            None => unmerged.push(part.node.id),
        }
    }
    if !unmerged.is_empty() {
        return Err(ctx.restart(Restart::Unmerged(unmerged)));
    }
    for (part, mut outputs) in effects {
        add_annotations(ctx, plan, part, &mut outputs)?;
        outputs.into_iter().try_for_each(|one| add_costs(ctx, plan, part, one, is_exact))?;
    }
    let ids = parts.into_iter().map(|part| part.ids).collect();
    ctx.parts.get_or_init(|| PartResults { ids, results: Mutex::new(results) });
    Ok(whole)
}

/// Collects the outputs of all members, by part. The inner error is a PromQL error that the query
/// reports once its evaluation reaches the part.
async fn receive(
    ctx: &Context<'_>,
    requests: &Requests<'_>,
    parts: &[PlannedPart<'_>],
    restrictions: &Restrictions,
) -> Result<Vec<Result<Received, Error>>, Error> {
    let mut all: Vec<_> = parts.iter().map(|_| Ok(Received::default())).collect();
    let mut outputs = requests.send(parts);
    while let Some((slot, output)) = outputs.next().await {
        let (part, received) = (&parts[slot.part], &mut all[slot.part]);
        match (output, &mut *received) {
            (Ok(output), Ok(received)) => {
                received.add(ctx, (part.node, slot), output, requests.is_operand)?;
            }
            (Ok(_), Err(_)) => {}
            (Err(error), _) if !is_query_error(&error) => return Err(error),
            (Err(error), _)
                if requests.rejects_guests && error.kind == ErrorKind::RejectedLabel =>
            {
                return Err(ctx.restart(Restart::WithGuestCheck));
            }
            // Several members can fail, and only their series show which error Prometheus reports.
            (Err(error), _) if part.members.len() > 1 && !restrictions.selectors_only => {
                return Err(ctx.restart(Restart::SelectorsOnly(Some(error))));
            }
            (Err(error), _) => *received = Err(error),
        }
    }
    Ok(all)
}

/// Adds the annotations of all members of a part to the query.
fn add_annotations(
    ctx: &Context<'_>,
    plan: &Plan,
    part: &PlannedPart<'_>,
    outputs: &mut [QueryOutput],
) -> Result<(), Error> {
    let corrected = outputs.iter().filter(|one| one.annotations.monotonicity().is_some());
    if corrected.count() > 1 && !plan.has_one_quantile_call(part.ids.clone()) {
        return Err(ctx.restart(Restart::SelectorsOnly(None)));
    }
    let (mut all, grid) = (Annotations::default(), part.node.grid);
    for output in outputs {
        all.join(std::mem::take(&mut output.annotations), grid.last(), grid.step);
    }
    all.into_iter().for_each(|annotation| ctx.annotate(annotation));
    Ok(())
}

/// Adds the statistics and the measured costs of one member to the query.
fn add_costs(
    ctx: &Context<'_>,
    plan: &Plan,
    part: &PlannedPart<'_>,
    QueryOutput { stats, costs, .. }: QueryOutput,
    is_exact: bool,
) -> Result<(), Error> {
    ctx.record_peak_samples(stats.peak_samples);
    for (span, mut cost) in costs {
        let mut ids = part.ids.clone();
        let Some(id) = ids.find(|id| plan.nodes[*id].span == span) else { continue };
        if id == part.node.id && part.node.selector().is_none() {
            // The merged result is counted when it is used.
            (cost.series, cost.samples) = (0, 0);
        }
        ctx.profile(id).into_iter().for_each(|profile| profile.add_shard(&cost, true));
    }
    let steps = part.node.grid.steps;
    let per_step = |total: u64, mut all: Vec<u64>| {
        if all.len() != steps {
            all = vec![0; steps];
            all[0] = total;
        }
        all
    };
    let counts = Counts {
        touched: per_step(stats.samples, stats.samples_per_step),
        read: per_step(stats.samples_read, stats.samples_read_per_step),
        series: stats.series,
    };
    match ctx.count(part.node.scope, &counts) {
        Err(error) if error.kind == ErrorKind::CostLimit && !is_exact => {
            Err(ctx.restart(Restart::WithExactCounts))
        }
        result => result,
    }
}
