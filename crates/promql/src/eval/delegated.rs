//! Delegation of subexpressions to other clusters (delegates), which then send results instead of
//! samples.
//!
//! If only one cluster has matching series, that cluster evaluates the whole subexpression. If
//! several clusters have matching series, some aggregations can be split, provided that their input
//! is computed separately for each series. Each cluster returns a partial result, and the partial
//! results are aggregated again. For example, a sum is the sum of the partial sums, and an average
//! is a sum divided by a count.
//!
//! Splitting is not valid if floats are mixed with histograms, or if histograms have incompatible
//! buckets. A cluster reports these cases with an annotation, and the subexpression is then
//! evaluated locally from samples.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use futures::stream::{StreamExt, once};
use varve_model::{Error, Labels, Matcher};

use super::aggregate::{aggregate, aggregate_results};
use super::collect_vector;
use super::context::Context;
use super::row::{Batch, Row, is_absent};
use super::stream::BatchStream;
use crate::ast::AggregateOp;
use crate::plan::{Aggregation, Input, Node, Op, RangeFrom};
use crate::source::{DelegateResult, Delegates, Subexpr};

/// A substring of every annotation about incompatible histogram buckets.
pub(super) const CUSTOM_BUCKETS: &str = "custom buckets";

/// Evaluates a plan node by delegating all or part of it to other clusters. Returns `None` if the
/// node cannot be delegated.
pub(super) fn rows<'a>(ctx: &'a Context<'a>, node: &'a Node) -> Option<BatchStream<'a>> {
    // Delegates can only evaluate at the steps of the query itself, not inside a subquery or
    // step-invariant expression.
    if !ctx.can_delegate || node.scope != 0 {
        return None;
    }
    let mut selectors = Vec::new();
    if !find_selectors(Input::Node(node), &mut selectors) || selectors.is_empty() {
        return None;
    }
    let delegates = ctx.source.delegates(&selectors)?;
    match &node.op {
        _ if delegates.rest.is_none() && delegates.all.len() == 1 => {
            Some(once(delegate_whole(ctx, node, delegates)).boxed())
        }
        Op::Aggregate(a) if is_splittable(a) => {
            Some(once(split_aggregation(ctx, node, a, delegates)).boxed())
        }
        _ => None,
    }
}

/// Appends the matchers of each selector in a subexpression to `selectors`. Returns false if the
/// subexpression also reads series that no selector specifies, as `info` does.
fn find_selectors<'a>(input: Input<'a>, selectors: &mut Vec<&'a [Matcher]>) -> bool {
    match input {
        Input::Node(node) => {
            selectors.extend(node.selector().map(|select| &*select.matchers));
            let is_static = !matches!(node.op, Op::Info(_));
            is_static && node.inputs().into_iter().all(|input| find_selectors(input, selectors))
        }
        Input::Range(source) => match &source.from {
            RangeFrom::Series { matchers, .. } => {
                selectors.push(matchers);
                true
            }
            RangeFrom::Subquery(node) => find_selectors(Input::Node(node), selectors),
        },
    }
}

/// Returns whether the aggregation can be computed from partial results over disjoint sets of
/// series.
fn is_splittable(a: &Aggregation) -> bool {
    a.is_mergeable() && a.param.as_ref().is_none_or(is_number) && is_per_series(&a.arg)
}

fn is_number(node: &Node) -> bool {
    matches!(node.op, Op::Number(_))
}

/// Returns whether every output series of the node is derived from exactly one stored series.
fn is_per_series(node: &Node) -> bool {
    let are_numbers = |nodes: &[&Option<Box<Node>>]| {
        nodes.iter().all(|node| node.as_ref().is_none_or(|node| is_number(node)))
    };
    match &node.op {
        Op::Select(_) | Op::Timestamp(_) | Op::StartTimestamp(_) => true,
        Op::Range(call) => {
            let reads = matches!(call.source.from, RangeFrom::Series { .. });
            reads && call.params.iter().all(is_number)
        }
        Op::Map(_, arg)
        | Op::Negate(arg)
        | Op::Plus(arg)
        | Op::HistogramMap(_, arg)
        | Op::TimestampOf(arg)
        | Op::Date(_, Some(arg)) => is_per_series(arg),
        Op::Clamp(arg, min, max) => is_per_series(arg) && are_numbers(&[min, max]),
        Op::Round(arg, nearest) => is_per_series(arg) && are_numbers(&[nearest]),
        Op::VectorScalar(b) => is_number(&b.scalar) && is_per_series(&b.vector),
        _ => false,
    }
}

/// Delegates the whole node to the only cluster that has matching series.
async fn delegate_whole<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    delegates: Delegates,
) -> Result<Batch, Error> {
    let [only] = &delegates.all[..] else { return evaluate_locally(ctx, node).await };
    match only
        .evaluate(Subexpr { span: node.span, aggregation: None })
        .await?
        .filter(is_context_independent)
    {
        Some(result) => {
            let _cells_guard = ctx.reserve_cells(result.series.len(), node.grid.steps)?;
            ctx.batch(result_rows(ctx, node, result))
        }
        None => evaluate_locally(ctx, node).await,
    }
}

/// Evaluates the node locally, reading samples from all clusters.
async fn evaluate_locally<'a>(ctx: &'a Context<'a>, node: &'a Node) -> Result<Batch, Error> {
    let ctx = ctx.with_source(Arc::clone(&ctx.source));
    collect_vector(&ctx, node).await
}

/// Evaluates an aggregation by combining the partial results of all clusters.
async fn split_aggregation<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    a: &'a Aggregation,
    delegates: Delegates,
) -> Result<Batch, Error> {
    let speculative_ctx = ctx.speculative();
    let combined = match a.op {
        AggregateOp::Avg => average(&speculative_ctx, node, a, &delegates).await?,
        op => combine_partials(&speculative_ctx, node, (a, op), &delegates).await?,
    };
    let Some(combined) = combined.filter(|_| !speculative_ctx.has_speculative_warnings()) else {
        return evaluate_locally(ctx, node).await;
    };
    ctx.commit_speculative(&speculative_ctx);
    Ok(combined)
}

/// Computes an average from the partial sums and counts.
///
/// Returns `None` if the average must be evaluated locally, for example for histograms or if a sum
/// overflows.
async fn average(
    speculative_ctx: &Context<'_>,
    node: &Node,
    a: &Aggregation,
    delegates: &Delegates,
) -> Result<Option<Batch>, Error> {
    let by = |op| combine_partials(speculative_ctx, node, (a, op), delegates);
    let (sums, counts) = join(by(AggregateOp::Sum), by(AggregateOp::Count)).await;
    let (Some(mut sums), Some(counts)) = (sums?, counts?) else { return Ok(None) };
    let counts: HashMap<&Labels, &Row> =
        counts.rows.iter().map(|row| (&*row.labels, row)).collect();
    for row in &mut sums.rows {
        let Some(count) = counts.get(&*row.labels).filter(|_| !row.has_histograms()) else {
            return Ok(None);
        };
        let steps = row.floats.iter_mut().zip(&count.floats);
        for (sum, count) in steps.filter(|(sum, _)| !is_absent(**sum)) {
            if !sum.is_finite() {
                return Ok(None);
            }
            *sum /= count;
        }
    }
    Ok(Some(sums))
}

/// Aggregates the series of each cluster separately with `op`, and combines the partial results.
///
/// Returns `None` if a delegate cannot evaluate the aggregation, or if any cluster produces a
/// warning.
async fn combine_partials(
    speculative_ctx: &Context<'_>,
    node: &Node,
    (a, op): (&Aggregation, AggregateOp),
    Delegates { all, rest }: &Delegates,
) -> Result<Option<Batch>, Error> {
    let subexpr = Subexpr { span: node.span, aggregation: Some(op).filter(|op| *op != a.op) };
    let others = join_all(all.iter().map(|one| one.evaluate(subexpr)));
    let own = async {
        let Some(rest) = rest else { return speculative_ctx.batch(Vec::new()) };
        aggregate(&speculative_ctx.with_source(Arc::clone(rest)), node, a, op).await
    };
    let (own, others) = join(own, others).await;
    let (own, others) = (own?, others.into_iter().collect::<Result<Option<Vec<_>>, _>>()?);
    let is_combinable =
        |one: &DelegateResult| one.warnings.is_empty() && is_context_independent(one);
    let Some(others) = others
        .filter(|all| !speculative_ctx.has_speculative_warnings() && all.iter().all(is_combinable))
    else {
        return Ok(None);
    };
    let count = others.iter().map(|one| one.series.len()).sum();
    let _cells_guard = speculative_ctx.reserve_cells(count, node.grid.steps)?;
    let Batch { mut rows, guard: _guard } = own;
    for result in others {
        rows.extend(result_rows(speculative_ctx, node, result));
    }
    aggregate_results(speculative_ctx, node, (a, op), rows).await.map(Some)
}

/// Returns whether a result from another cluster is valid regardless of the enclosing expression.
///
/// The result may be invalid if that cluster found histograms with incompatible buckets. The
/// cluster evaluates only the subexpression. In the full query, an enclosing function such as
/// `histogram_count` may ignore the buckets, so that no conflict arises.
fn is_context_independent(result: &DelegateResult) -> bool {
    !result.warnings.iter().chain(&result.infos).any(|text| text.contains(CUSTOM_BUCKETS))
}

/// Converts a delegate's result to rows and records its annotations.
fn result_rows(ctx: &Context<'_>, node: &Node, result: DelegateResult) -> Vec<Row> {
    let DelegateResult { series, warnings, infos } = result;
    ctx.add_remote_annotations(warnings, infos);
    series.into_iter().map(|one| Row::of_series(&node.grid, one)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::ValueType;
    use crate::engine::{EngineOptions, Query};
    use crate::functions;
    use crate::parse::{Options, parse_expr};
    use crate::plan::plan;

    fn can_split(text: &str) -> bool {
        let options = EngineOptions { parse: Options::all(), ..EngineOptions::default() };
        let expr = parse_expr(text, &options.parse).expect("valid");
        let plan = plan(&options, &Query::instant(text, 0), &expr).expect("valid");
        matches!(&plan.root.op, Op::Aggregate(a) if is_splittable(a))
    }

    /// Generates the Markdown table of the operations that can be delegated.
    fn table() -> String {
        let (mut results, mut samples) = (Vec::new(), Vec::new());
        for op in AggregateOp::ALL {
            let param = match op {
                AggregateOp::CountValues => "\"a\", ",
                op if op.has_param() => "1, ",
                _ => "",
            };
            let name = op.as_str();
            let names =
                if can_split(&format!("{name}({param}x)")) { &mut results } else { &mut samples };
            names.push(format!("`{name}`"));
        }
        let operators = ("| Aggregation | ".to_owned(), results.join(", "), samples.join(", "));
        let (mut results, mut samples) = (Vec::new(), Vec::new());
        for function in functions::all().iter().filter(|f| f.returns == ValueType::Vector) {
            let example = |(at, kind): (usize, &ValueType)| match kind {
                // The second argument of `info` is a label selector.
                ValueType::Vector if at > 0 => "{a=\"b\"}",
                ValueType::Vector => "x",
                ValueType::Matrix => "x[5m]",
                ValueType::Scalar => "1",
                ValueType::String => "\"a\"",
            };
            let args: Vec<&str> = function.args.iter().enumerate().map(example).collect();
            let text = format!("sum({}({}))", function.name, args.join(", "));
            let names = if can_split(&text) { &mut results } else { &mut samples };
            names.push(format!("`{}`", function.name));
        }
        let functions = (
            "| Function inside an aggregation | ".to_owned(),
            results.join(", "),
            samples.join(", "),
        );
        let rows = [operators, functions]
            .map(|(head, results, samples)| format!("{head}{results} | {samples} |\n"));
        format!(
            "| Operation | Evaluated by each cluster | Evaluated locally from samples \
             |\n|---|---|---|\n{}",
            rows.concat()
        )
    }

    #[test]
    fn federation_docs_contain_the_generated_table() {
        let docs = include_str!("../../../../docs/query/federation.md");
        let table = table();
        assert!(docs.contains(&table), "docs/query/federation.md must contain:\n\n{table}");
    }
}
