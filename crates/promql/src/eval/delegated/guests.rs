//! Finds the selectors that can match [guest series](crate::source::Guests).
//!
//! Guests are rare. A member that evaluates a selector notices them without any additional read, so
//! the first attempt searches the index only for the other selectors.

use std::collections::HashSet;

use futures::future::try_join_all;
use varve_model::{Error, Matcher};

use crate::plan::{Leaf, NodeId, Plan, PlannedPart};
use crate::source::{Member, Selection};

/// Returns the selectors of the plan that can match guests.
pub(super) async fn find(members: &[Member], plan: &Plan) -> Result<HashSet<NodeId>, Error> {
    search(members, plan, |_, _| true).await
}

/// Returns whether a selector of `parts` can match the guests of a member that does not evaluate it.
pub(super) async fn exist_elsewhere(
    members: &[Member],
    plan: &Plan,
    parts: &[PlannedPart<'_>],
) -> Result<bool, Error> {
    let is_unchecked = |member: &Member, leaf: &Leaf| {
        !member.can_match(&leaf.selection.matchers)
            && parts.iter().any(|part| part.ids.contains(&leaf.node_id))
    };
    Ok(!search(members, plan, is_unchecked).await?.is_empty())
}

async fn search(
    members: &[Member],
    plan: &Plan,
    is_included: impl Fn(&Member, &Leaf) -> bool,
) -> Result<HashSet<NodeId>, Error> {
    let mut counts = Vec::new();
    for leaf in plan.leaves() {
        let node_id = leaf.node_id;
        for member in members.iter().filter(|member| is_included(member, &leaf)) {
            let Some(guests) = &member.guests else { continue };
            let matchers = &leaf.selection.matchers;
            let mut others = member.labels.iter().filter(|label| label.name() != guests.label);
            if !others.all(|label| label.can_match(matchers)) {
                continue;
            }
            let is_stored = |m: &&Matcher| !member.labels.iter().any(|label| label.sets(m.name()));
            let matchers = matchers.iter().filter(is_stored).cloned().collect();
            let count = guests.series.count(Selection { matchers, ..leaf.selection.clone() });
            counts.push(async move { Ok::<_, Error>((count.await? > 0).then_some(node_id)) });
        }
    }
    Ok(try_join_all(counts).await?.into_iter().flatten().collect())
}
