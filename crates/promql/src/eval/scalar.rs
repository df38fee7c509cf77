//! Evaluation of scalar expressions.

use std::time::Instant;
use varve_model::Error;

use futures::FutureExt;
use futures::future::BoxFuture;

use super::context::{Context, MemoryGuard};
use super::number;
use super::row::{Cell, is_absent};
use super::stream::collect_batch;
use crate::ast::BinaryOp;
use crate::number::NAN;
use crate::plan::{Node, Op};

/// The values of a scalar expression, one per step.
#[derive(Debug)]
pub(crate) struct Scalars {
    values: Vec<f64>,
    _guard: MemoryGuard,
}

impl Scalars {
    /// Returns the value at a step.
    pub(crate) fn at(&self, step: usize) -> f64 {
        self.values[step]
    }

    /// Returns the values of all steps.
    pub(crate) fn values(&self) -> &[f64] {
        &self.values
    }

    fn make(ctx: &Context<'_>, node: &Node, f: impl FnMut(usize) -> f64) -> Result<Self, Error> {
        let steps = node.grid.steps;
        let guard = ctx.reserve(steps.saturating_mul(8), 0)?;
        Ok(Self { values: (0..steps).map(f).collect(), _guard: guard })
    }
}

/// Evaluates a scalar node.
pub(crate) fn scalar<'a>(
    ctx: &'a Context<'_>,
    node: &'a Node,
) -> BoxFuture<'a, Result<Scalars, Error>> {
    let Some(profile) = ctx.profile(node.id) else { return evaluate(ctx, node) };
    async move {
        let started = Instant::now();
        let scalars = evaluate(ctx, node).await;
        profile.add_time(started.elapsed());
        profile.count(1, node.grid.steps as u64);
        scalars
    }
    .boxed()
}

/// Evaluates scalar arguments that follow a vector argument in the query.
///
/// The scalars are evaluated first, because every batch of the vector needs them. If both fail, the
/// vector's error takes precedence.
pub(crate) async fn scalars_after<T>(
    ctx: &Context<'_>,
    vector: &Node,
    scalars: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    let scalars = scalars.await;
    if scalars.is_err() {
        collect_batch(ctx, super::vector(ctx, vector)).await?;
    }
    scalars
}

fn evaluate<'a>(ctx: &'a Context<'_>, node: &'a Node) -> BoxFuture<'a, Result<Scalars, Error>> {
    async move {
        ctx.check()?;
        let zip = |a: Scalars, b: Scalars, f: &dyn Fn(f64, f64) -> f64| {
            Scalars::make(ctx, node, |i| f(a.at(i), b.at(i)))
        };
        match &node.op {
            Op::Number(v) => Scalars::make(ctx, node, |_| *v),
            Op::Time => Scalars::make(ctx, node, |i| node.grid.time(i) as f64 / 1000.0),
            Op::ScalarNegate(a) => {
                let a = scalar(ctx, a).await?;
                Scalars::make(ctx, node, |i| -a.at(i))
            }
            Op::ScalarBinary(..) => {
                let mut links: Vec<(BinaryOp, &Node)> = Vec::new();
                let mut end = node;
                while let Op::ScalarBinary(op, a, b) = &end.op {
                    links.push((*op, b));
                    end = a;
                }
                let mut left = scalar(ctx, end).await?;
                while let Some((op, b)) = links.pop() {
                    let right = scalar(ctx, b).await?;
                    left = zip(left, right, &|a, b| number::binary(op, a, b))?;
                }
                Ok(left)
            }
            Op::MinOf(a, b) => {
                let (a, b) = (scalar(ctx, a).await?, scalar(ctx, b).await?);
                zip(a, b, &number::min_of)
            }
            Op::MaxOf(a, b) => {
                let (a, b) = (scalar(ctx, a).await?, scalar(ctx, b).await?);
                zip(a, b, &number::max_of)
            }
            Op::Invariant(inner) => {
                let once = scalar(ctx, inner).await?;
                Scalars::make(ctx, node, |_| once.at(0))
            }
            Op::ScalarOf(vector) => {
                let batch = collect_batch(ctx, super::vector(ctx, vector)).await?;
                Scalars::make(ctx, node, |i| {
                    let mut floats = batch.rows.iter().filter_map(|r| match r.cell(i) {
                        Cell::Float(v) if !is_absent(v) => Some(v),
                        _ => None,
                    });
                    match (floats.next(), floats.next()) {
                        (Some(v), None) => v,
                        _ => NAN,
                    }
                })
            }
            Op::Fail(_) if node.grid.steps == 0 => Scalars::make(ctx, node, |_| NAN),
            Op::Fail(e) => Err(e.clone()),
            _ => Err(Error::invalid("expected a scalar")),
        }
    }
    .boxed()
}
