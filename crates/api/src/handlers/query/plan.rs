//! Renders a query plan as JSON for `explain` and `analyze`.

use serde_json::{Value, json};
use varve_promql::explain::{Cost, PlanNode};

/// Renders a plan node and its children.
pub(crate) fn render(node: &PlanNode) -> Value {
    let mut out = json!({
        "operator": node.operator,
        "text": node.text,
        "start": node.span.start,
        "end": node.span.end,
        "steps": node.steps,
        "estimated": cost(&node.estimated),
    });
    if !node.members.is_empty() {
        out["evaluatedBy"] = json!(node.members);
    }
    if let Some(measured) = &node.measured {
        out["measured"] = cost(measured);
    }
    out["children"] = node.children.iter().map(render).collect();
    out
}

fn cost(cost: &Cost) -> Value {
    let Cost { series, samples, bytes, requests, memory, resolutions, seconds } = cost;
    let resolutions: Vec<String> = resolutions.iter().map(|r| r.to_string()).collect();
    json!({
        "series": series,
        "samples": samples,
        "bytes": bytes,
        "requests": requests,
        "memoryBytes": memory,
        "resolutions": resolutions,
        "seconds": seconds,
    })
}
