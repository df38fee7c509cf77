//! Functions on classic histograms (series with an `le` label) and native histograms.
//!
//! Classic buckets are grouped by their labels once, and only their counts are collected per step.
//! If a classic and a native histogram have the same labels, neither produces a result.

use std::slice;

use futures::StreamExt;
use varve_model::{Error, Histogram, LabelMap, Labels};

use super::buckets::{self, Bucket};
use super::map::{drop_name, unique};
use super::monotonicity::Corrections;
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::eval::context::{Context, MemoryGuard};
use crate::eval::histogram;
use crate::eval::row::{Batch, Row, is_absent};
use crate::eval::scalar::{Scalars, scalar, scalars_after};
use crate::eval::stream::{BatchStream, collect_batch};
use crate::plan::{HistogramMap, Node};

/// The label that holds a bucket's upper bound.
const LE: &str = "le";

/// Evaluates a function that maps each native histogram to a float, such as `histogram_count`.
pub(crate) fn map<'a>(ctx: &'a Context<'a>, func: HistogramMap, arg: &'a Node) -> BatchStream<'a> {
    let mapped = crate::eval::vector(ctx, arg).map(move |batch| {
        let Batch { rows, guard } = batch?;
        let mut out = Vec::with_capacity(rows.len());
        for row in rows {
            ctx.check()?;
            let Some(histograms) = &row.histograms else { continue };
            let mut mapped = Row::empty(row.labels.clone(), row.floats.len());
            mapped.origin.clone_from(&row.origin);
            for (step, h) in histograms.iter().enumerate() {
                if let Some(h) = h {
                    mapped.floats[step] = match func {
                        HistogramMap::Count => h.count(),
                        HistogramMap::Sum => h.sum,
                        HistogramMap::Avg => h.sum / h.count(),
                        HistogramMap::Stddev => histogram::quantile::variance(h).sqrt(),
                        HistogramMap::Stdvar => histogram::quantile::variance(h),
                    };
                }
            }
            drop_name(ctx, &mut mapped);
            out.push(mapped);
        }
        out.retain(|r| !r.is_empty());
        Ok(Batch { rows: out, guard })
    });
    unique(ctx, mapped.boxed())
}

/// The bucket series of one classic histogram, whose labels differ only in `le`.
struct Group {
    labels: Labels,
    /// The upper bound and row index of each bucket.
    buckets: Vec<(f64, usize)>,
}

/// The rows of a vector, grouped into classic and native histograms.
struct GroupedHistograms {
    rows: Vec<Row>,
    groups: Vec<Group>,
    /// One entry per series with native histograms: its index in `rows`, and the index in `groups`
    /// of the classic histogram with the same labels, if any.
    natives: Vec<(usize, Option<usize>)>,
    span: Span,
    steps: usize,
}

/// A classic or native histogram at one step.
enum HistogramRef<'a> {
    Classic(&'a mut [Bucket]),
    Native(&'a Histogram),
}

impl GroupedHistograms {
    fn of(ctx: &Context<'_>, rows: Vec<Row>, span: Span, steps: usize) -> Self {
        let mut index: LabelMap<usize> = LabelMap::default();
        let mut groups: Vec<Group> = Vec::new();
        for (i, row) in rows.iter().enumerate() {
            if row.floats.iter().all(|v| is_absent(*v)) {
                continue;
            }
            let le = row.labels.get(LE);
            let Some(bound) = le.parse().ok().filter(|bound: &f64| !bound.is_nan()) else {
                let name = reported_name(ctx, &row.labels);
                ctx.annotate(Annotation::bad_bucket_label(name, le, span));
                continue;
            };
            let labels = row.labels.filter(|name| name != LE);
            let group = *index.entry(labels.clone()).or_insert_with(|| {
                groups.push(Group { labels, buckets: Vec::new() });
                groups.len() - 1
            });
            groups[group].buckets.push((bound, i));
        }
        let native = rows.iter().enumerate().filter(|(_, r)| r.has_histograms());
        let natives = native.map(|(i, r)| (i, index.get(&*r.labels).copied())).collect();
        Self { rows, groups, natives, span, steps }
    }

    /// Returns whether a classic histogram has any bucket at a step.
    fn has_buckets(&self, group: usize, step: usize) -> bool {
        let mut buckets = self.groups[group].buckets.iter();
        buckets.any(|(_, row)| !is_absent(self.rows[*row].floats[step]))
    }

    /// Returns one row per histogram, calling `f` to compute the value at each step.
    fn rows(
        &self,
        ctx: &Context<'_>,
        mut f: impl FnMut(usize, &str, HistogramRef<'_>) -> f64,
    ) -> Result<Vec<Row>, Error> {
        let mut out = Vec::with_capacity(self.natives.len() + self.groups.len());
        let mut conflicts = vec![Vec::new(); self.groups.len()];
        let _cells_guard = ctx.reserve_cells(self.natives.len() + self.groups.len(), self.steps)?;
        for (i, group) in &self.natives {
            ctx.check()?;
            let source = &self.rows[*i];
            let name = reported_name(ctx, &source.labels);
            let mut row = Row::empty(source.labels.clone(), self.steps);
            for (step, h) in source.histograms.iter().flat_map(|h| h.iter().enumerate()) {
                let Some(h) = h else { continue };
                if let Some(g) = group.filter(|g| self.has_buckets(*g, step)) {
                    ctx.annotate(Annotation::mixed_classic_native(name, self.span));
                    conflicts[g].push(step);
                    continue;
                }
                row.floats[step] = f(step, name, HistogramRef::Native(h));
            }
            drop_name(ctx, &mut row);
            out.push(row);
        }
        let mut scratch = Vec::new();
        for (g, group) in self.groups.iter().enumerate() {
            ctx.check()?;
            let name = reported_name(ctx, &group.labels);
            let mut row = Row::empty(group.labels.clone(), self.steps);
            for step in 0..self.steps {
                scratch.clear();
                let present = group.buckets.iter().map(|(b, i)| (*b, self.rows[*i].floats[step]));
                let present = present.filter(|(_, count)| !is_absent(*count));
                scratch.extend(present.map(|(bound, count)| Bucket { bound, count }));
                if !scratch.is_empty() && !conflicts[g].contains(&step) {
                    row.floats[step] = f(step, name, HistogramRef::Classic(&mut scratch));
                }
            }
            drop_name(ctx, &mut row);
            out.push(row);
        }
        Ok(out)
    }
}

/// Returns the metric name to use in annotations. It is empty unless name removal is delayed.
fn reported_name<'l>(ctx: &Context<'_>, labels: &'l Labels) -> &'l str {
    if ctx.options.delayed_name_removal { labels.metric_name() } else { "" }
}

/// Computes the quantile of one histogram at a step and records any annotations.
fn quantile_of(
    ctx: &Context<'_>,
    q: f64,
    step: usize,
    name: &str,
    value_ref: HistogramRef<'_>,
    corrections: &mut Corrections<'_>,
) -> f64 {
    match value_ref {
        HistogramRef::Native(h) => histogram::quantile::quantile(ctx, q, h, name, corrections.span),
        HistogramRef::Classic(all) => {
            let (value, correction) = buckets::quantile(q, all);
            if let Some(correction) = correction {
                corrections.record(step, name, &correction);
            }
            value
        }
    }
}

/// Warns about quantiles outside of `[0, 1]`. As in Prometheus, the last step with an invalid value
/// determines the argument that the warning refers to.
fn check_quantiles(ctx: &Context<'_>, node: &Node, args: &[Node], values: &[Scalars]) {
    for step in 0..values.iter().map(|values| values.values().len()).min().unwrap_or(0) {
        for (arg, q) in args.iter().zip(values.iter().map(|values| values.at(step))) {
            if !(0.0..=1.0).contains(&q) {
                ctx.annotate(Annotation::invalid_quantile(q, arg.span).emitted_by(node.span));
            }
        }
    }
}

/// Evaluates `histogram_quantile(q, arg)`.
pub(crate) fn quantile<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    q: &'a Node,
    arg: &'a Node,
) -> BatchStream<'a> {
    let stream = futures::stream::once(async move {
        let quantiles = scalar(ctx, q).await?;
        check_quantiles(ctx, node, slice::from_ref(q), slice::from_ref(&quantiles));
        let Batch { rows, guard: _guard } =
            collect_batch(ctx, crate::eval::vector(ctx, arg)).await?;
        let grouped = GroupedHistograms::of(ctx, rows, arg.span, node.grid.steps);
        let mut corrections = Corrections::new(&node.grid, arg.span);
        let rows = grouped.rows(ctx, |step, name, value_ref| {
            quantile_of(ctx, quantiles.at(step), step, name, value_ref, &mut corrections)
        })?;
        corrections.annotate(ctx);
        ctx.batch(rows)
    });
    unique(ctx, stream.boxed())
}

/// Evaluates `histogram_quantiles(arg, label, q...)`.
pub(crate) fn quantiles<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    arg: &'a Node,
    label: &'a str,
    qs: &'a [Node],
) -> BatchStream<'a> {
    let stream = futures::stream::once(async move {
        let all = scalars_after(ctx, arg, async {
            let mut all = Vec::with_capacity(qs.len());
            for q in qs {
                all.push(scalar(ctx, q).await?);
            }
            check_quantiles(ctx, node, qs, &all);
            Ok(all)
        });
        let all = all.await?;
        let Batch { rows, guard: _guard } =
            collect_batch(ctx, crate::eval::vector(ctx, arg)).await?;
        let grouped = GroupedHistograms::of(ctx, rows, arg.span, node.grid.steps);
        let mut out = Vec::new();
        let mut guards = ctx.reserve(0, 0)?;
        let mut corrections = Corrections::new(&node.grid, arg.span);
        for (i, quantiles) in all.iter().enumerate() {
            let rows = grouped.rows(ctx, |step, name, mut value_ref| {
                if let HistogramRef::Classic(buckets) = &mut value_ref {
                    buckets::replay_quantiles(all[..i].iter().map(|q| q.at(step)), buckets);
                }
                quantile_of(ctx, quantiles.at(step), step, name, value_ref, &mut corrections)
            })?;
            corrections.mark_corrected(quantiles);
            for row in rows {
                ctx.check()?;
                let (labeled, guard) = with_quantile_label(ctx, row, label, quantiles)?;
                out.extend(labeled);
                guards.merge(guard);
            }
        }
        corrections.annotate(ctx);
        // With delayed name removal, an instant vector is checked for duplicates at the end of the
        // query.
        if !(node.grid.is_instant() && ctx.options.delayed_name_removal) {
            out = crate::eval::stream::merge_duplicates(out)?;
        }
        ctx.batch(out)
    });
    unique(ctx, stream.boxed())
}

/// Adds the quantile label to a row. If the quantile varies between steps, returns one row per
/// distinct quantile.
fn with_quantile_label(
    ctx: &Context<'_>,
    row: Row,
    label: &str,
    quantiles: &Scalars,
) -> Result<(Vec<Row>, MemoryGuard), Error> {
    let mut bits: Vec<u64> = quantiles.values().iter().map(|q| q.to_bits()).collect();
    bits.sort_unstable();
    bits.dedup();
    let mut guard = ctx.reserve_cells(bits.len(), row.floats.len())?;
    guard.merge(ctx.reserve(bits.len().saturating_mul(label.len()), 0)?);
    let of = |bits: u64| {
        let value = crate::number::open_metrics(f64::from_bits(bits));
        let mut labeled = row.clone();
        labeled.labels = labeled.labels.builder().set(label, &value).build().into();
        for (step, q) in quantiles.values().iter().enumerate() {
            if q.to_bits() != bits {
                labeled.clear(step);
            }
        }
        labeled
    };
    Ok((bits.into_iter().map(of).collect(), guard))
}

/// Evaluates `histogram_fraction(lower, upper, arg)`.
pub(crate) fn fraction<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    lower: &'a Node,
    upper: &'a Node,
    arg: &'a Node,
) -> BatchStream<'a> {
    let stream = futures::stream::once(async move {
        let (lower, upper) = (scalar(ctx, lower).await?, scalar(ctx, upper).await?);
        let Batch { rows, guard: _guard } =
            collect_batch(ctx, crate::eval::vector(ctx, arg)).await?;
        let grouped = GroupedHistograms::of(ctx, rows, arg.span, node.grid.steps);
        ctx.batch(grouped.rows(ctx, |step, name, value_ref| {
            let (low, high) = (lower.at(step), upper.at(step));
            match value_ref {
                HistogramRef::Classic(all) => buckets::fraction(low, high, all),
                HistogramRef::Native(h) => {
                    histogram::quantile::fraction(ctx, low, high, h, name, arg.span)
                }
            }
        })?)
    });
    unique(ctx, stream.boxed())
}
