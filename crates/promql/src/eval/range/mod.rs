//! Evaluation of functions that take a range vector, such as `rate`.
//!
//! Each series is decoded once. A window then slides over the samples of the series, from one step
//! to the next.

mod absent;
mod changes;
mod columns;
mod direct;
mod extended;
mod fast_rate;
mod integral;
mod over_time;
mod rate;
mod regression;
mod rollup;
mod source;
mod steps;
mod window;

use std::sync::{Arc, Mutex};

use futures::StreamExt;
use futures::TryStreamExt;
use varve_model::{Error, Histogram};

use self::source::{RangeInput, inputs};
use self::steps::{StepCache, range_of};
pub(crate) use absent::absent;
pub(crate) use extended::interpolate;
pub(crate) use rate::{Edges, Kind as RateKind, is_start_reset, overlaps as starts_overlap};
pub(crate) use rollup::OmittedCounts;
pub(crate) use source::{RangeSeries, series};
pub(crate) use window::{Floats, Histograms, Window, WindowCursor};

use super::attempt::Restart;
use super::context::{Context, MemoryGuard, locked};
use super::distinct::DistinctLabels;
use super::functions::map::merged;
use super::row::{Batch, Row};
use super::sample_stats::{self, Counts};
use super::scalar::{Scalars, scalar, scalars_after};
use super::stream::{BatchStream, Consumer, DUPLICATE_LABELS, merge_series, pass_on};

use super::workers::map_parallel;
use crate::annotations::Annotation;
use crate::ast::Span;
use crate::number::NAN;
use crate::plan::{Grid, Node, RangeCall, RangeFn, RangeSource};
use crate::source::SeriesLabels;

/// Number of samples processed between cancellation checks. Sorting this many takes about a
/// millisecond.
const CANCEL_CHECK_SAMPLES: usize = 1 << 14;
/// Approximate cost of processing a histogram, relative to a float.
const HISTOGRAM_WORK: usize = 16;

/// The result of a range function for one window.
pub(crate) enum Output {
    Empty,
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// The context in which a range function is evaluated for one series.
pub(crate) struct Scope<'a> {
    pub(crate) ctx: &'a Context<'a>,
    /// The labels of the series.
    pub(crate) labels: &'a SeriesLabels,
    /// Position of the function call in the query.
    call: Span,
    /// The position in the query text that annotations refer to.
    pub(crate) span: Span,
    /// Length of the range, in seconds.
    pub(crate) range_seconds: f64,
}

impl Scope<'_> {
    /// Returns the metric name of the series.
    pub(crate) fn metric(&self) -> &str {
        self.labels.metric_name()
    }

    /// Adds an annotation to the query result.
    pub(crate) fn annotate(&self, annotation: Annotation) {
        self.ctx.annotate(annotation.emitted_by(self.call));
    }
}

/// Evaluates a range function call and streams the result, with one row per series.
pub(crate) fn rows<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    call: &'a RangeCall,
) -> BatchStream<'a> {
    let stream = evaluate(ctx, node, call, pass_on());
    match ctx.buffer_ranges && !ctx.options.delayed_name_removal {
        true => merged(ctx, stream, merge_series),
        false => stream,
    }
}

/// Evaluates a range function call, and passes its batches to `consumer`. If the query buffers
/// ranges, the caller must merge rows with equal labels.
pub(super) fn evaluate<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    call: &'a RangeCall,
    consumer: Consumer<'a>,
) -> BatchStream<'a> {
    let grid = node.grid;
    let allows_duplicates = ctx.options.delayed_name_removal || ctx.buffer_ranges;
    let consumer = if allows_duplicates { consumer } else { unique(ctx, grid, consumer) };
    let stream = futures::stream::once(async move {
        let params = async {
            let mut params = Vec::with_capacity(call.params.len());
            for p in &call.params {
                params.push(scalar(ctx, p).await?);
            }
            Ok(params)
        };
        let params = match call.source.subquery() {
            Some(inner) => scalars_after(ctx, inner, params).await?,
            None => params.await?,
        };
        let idle_buffers: Mutex<Vec<Buffers>> = Mutex::default();
        let work = move |input: RangeInput| {
            let batch = input.series(ctx, &call.source)?;
            let cells_guard = ctx.reserve_cells(batch.max_series(), grid.steps)?;
            let mut rows = Vec::with_capacity(batch.max_series());
            let mut counters = CounterNameCheck::default();
            let mut buffers = locked(&idle_buffers).pop().unwrap_or_default();
            let interpolation = Some(rollup::interpolation(call.func));
            batch.for_each(ctx, (grid, &call.source), interpolation, |s, counts| {
                let row = row(ctx, node, call, &params, s, &mut buffers, counts)?;
                if matches!(call.func, RangeFn::Rate | RangeFn::Increase) {
                    counters.check(ctx, (node.span, call.first_arg), &s.labels, &row);
                }
                rows.push(row);
                Ok(())
            })?;
            drop(cells_guard);
            let batch = ctx.batch(rows);
            locked(&idle_buffers).push(buffers);
            batch
        };
        Ok::<_, Error>(map_parallel(ctx, inputs(ctx, grid, &call.source), work, consumer))
    });
    stream.try_flatten().boxed()
}

/// Wraps `consumer` and checks that no two series have equal labels, which can happen after
/// metric names are dropped.
///
/// With a single step, a duplicate is an error. With several steps, duplicates must be merged, but
/// earlier rows have already been emitted. The query therefore restarts and buffers the output of
/// range functions.
fn unique<'a>(ctx: &'a Context<'a>, grid: Grid, mut consumer: Consumer<'a>) -> Consumer<'a> {
    let mut seen = DistinctLabels::default();
    let mut guards: Option<MemoryGuard> = None;
    Box::new(move |batch: Batch| {
        let is_distinct = batch.rows.iter().all(|row| seen.insert(&row.labels));
        let guard = ctx.reserve(seen.take_growth(), 0)?;
        match &mut guards {
            Some(guards) => guards.merge(guard),
            None => guards = Some(guard),
        }
        match is_distinct {
            true => consumer(batch),
            false if grid.steps == 1 => Err(Error::execution(DUPLICATE_LABELS)),
            false => Err(ctx.restart(Restart::Buffered)),
        }
    })
}

/// The memory that one thread reuses for its series.
#[derive(Default)]
struct Buffers {
    steps: StepCache,
    scratch: Vec<f64>,
}

/// Evaluates the function for one series at all steps.
fn row(
    ctx: &Context<'_>,
    node: &Node,
    call: &RangeCall,
    params: &[Scalars],
    s: &RangeSeries,
    Buffers { steps, scratch }: &mut Buffers,
    counts: &mut Counts,
) -> Result<Row, Error> {
    let (source, grid) = (&call.source, node.grid);
    let scope = Scope {
        ctx,
        labels: &s.labels,
        call: node.span,
        span: call.first_arg,
        range_seconds: source.range as f64 / 1000.0,
    };
    let drop_name = s.drop_name || !call.func.keeps_name();
    let labels = match drop_name && !ctx.options.delayed_name_removal {
        true => s.labels.without_name(),
        false => s.labels.clone(),
    };
    let mut row = Row::empty(labels, grid.steps);
    row.drop_name = drop_name;
    row.origin = ctx.shard.map(|_| s.origin.as_ref().unwrap_or(&s.labels).clone());
    let prepared = rate::Resets::of(ctx, call.func, s);
    let param = |i: usize, step: usize| params.get(i).map_or(NAN, |p| p.at(step));
    if let Some(windows) = &s.windows {
        let (call, all) = ((call, grid), (s, &**windows, &prepared));
        rollup::cells(&scope, call, all, param, (counts, scratch), &mut row)?;
        return Ok(row);
    }
    let mut seen = 0;
    let mut evaluate = |step: usize, window: &Window<'_>| {
        seen += window.floats.len() + HISTOGRAM_WORK * window.histograms.len();
        if seen >= CANCEL_CHECK_SAMPLES {
            seen = 0;
            ctx.check()?;
        }
        match apply(&scope, call, window, &prepared, |i| param(i, step), scratch)? {
            Output::Empty => {}
            Output::Float(v) => row.floats[step] = v,
            Output::Histogram(h) => row.set_histogram(step, h),
        }
        Ok::<_, Error>(())
    };
    if s.histograms.is_empty() && source.extended.is_none() {
        let steps = steps.of_raw(&scope, (call, grid), &s.floats.times)?;
        steps.count(call, counts);
        if fast_rate::supports(call, s, &prepared) {
            fast_rate::apply(&scope, (call, grid), (s, &prepared), &steps, &mut row.floats);
            return Ok(row);
        }
        for (step, floats) in steps.iter().filter(|(_, (lo, hi))| lo < hi) {
            let range = range_of((call, grid), step);
            evaluate(step, &Window::new(s, grid.time(step), range, floats, (0, 0)))?;
        }
        return Ok(row);
    }
    let mut slide = WindowCursor::new(s);
    for step in source.steps_with(&grid, [&s.floats.times, &s.histograms.times]) {
        let window = slide.window(source, grid.time(step));
        if !window.is_empty() {
            count(counts, grid, source, step, &window);
            evaluate(step, &window)?;
        }
    }
    Ok(row)
}

fn apply(
    scope: &Scope<'_>,
    call: &RangeCall,
    window: &Window<'_>,
    resets: &rate::Resets,
    param: impl Fn(usize) -> f64,
    scratch: &mut Vec<f64>,
) -> Result<Output, Error> {
    let func = call.func;
    Ok(match func {
        RangeFn::Rate | RangeFn::Increase | RangeFn::Delta => {
            let kind = rate::Kind::of(func);
            match call.source.extended {
                None => rate::extrapolated(scope, window, resets, kind)?,
                Some(extended) => {
                    extended::rate(scope, window, (extended, call.source.lookback), resets, kind)?
                }
            }
        }
        RangeFn::Irate => rate::instant(scope, window, true)?,
        RangeFn::Idelta => rate::instant(scope, window, false)?,
        RangeFn::Resets => changes::resets(scope, window, call.source.extended)?,
        RangeFn::Changes => changes::changes(window, call.source.extended)?,
        RangeFn::Deriv => regression::deriv(scope, window),
        RangeFn::PredictLinear => regression::predict_linear(scope, window, param(0)),
        RangeFn::DoubleExponentialSmoothing => {
            regression::double_exponential(scope, window, param(0), param(1))?
        }
        RangeFn::Sum => over_time::sum(scope, window)?,
        RangeFn::Avg => over_time::avg(scope, window)?,
        RangeFn::Min | RangeFn::Max | RangeFn::TsOfMin | RangeFn::TsOfMax => {
            over_time::extreme(scope, window, func)
        }
        RangeFn::Count => Output::Float(window.count() as f64),
        RangeFn::First => over_time::first(window),
        RangeFn::Last => over_time::last(window),
        RangeFn::Present => Output::Float(1.0),
        RangeFn::Stddev => over_time::variance(scope, window, f64::sqrt),
        RangeFn::Stdvar => over_time::variance(scope, window, |v| v),
        RangeFn::Quantile => over_time::quantile(scope, window, param(0), scratch),
        RangeFn::Mad => over_time::mad(scope, window, scratch),
        RangeFn::TsOfFirst => over_time::ts_of_first(window),
        RangeFn::TsOfLast => over_time::ts_of_last(window),
        RangeFn::Integral => {
            let strategy = call.params.first().map(|p| (param(0), p.span));
            integral::integral(scope, window, strategy)
        }
    })
}

/// A check that adds an info annotation if `rate` or `increase` is applied to a metric that may not
/// be a counter. Each metric is reported once.
#[derive(Default)]
struct CounterNameCheck {
    last: String,
    /// A checked series of a select whose series all have the same name and type.
    checked: Option<SeriesLabels>,
}

impl CounterNameCheck {
    fn check(
        &mut self,
        ctx: &Context<'_>,
        (call, span): (Span, Span),
        labels: &SeriesLabels,
        row: &Row,
    ) {
        let uniform = labels.rank().filter(|set| set.all.ranked.has_one_metric());
        if uniform.zip(self.checked.as_ref()).is_some_and(|(set, checked)| set.is_like(checked)) {
            return;
        }
        let name = labels.metric_name();
        if name.is_empty() || row.float_steps().is_empty() {
            return;
        }
        self.checked = uniform.map(|set| set.labels());
        if ctx.options.type_and_unit_labels {
            let kind = labels.get("__type__");
            if kind != "counter" && kind != "histogram" {
                let text = Annotation::possible_non_counter_label(name, kind, span);
                ctx.annotate(text.emitted_by(call));
            }
            return;
        }
        let counter = ["_total", "_sum", "_count", "_bucket"].iter().any(|s| name.ends_with(s));
        if !counter && self.last != name {
            ctx.annotate(Annotation::possible_non_counter(name, span).emitted_by(call));
            name.clone_into(&mut self.last);
        }
    }
}

/// Evaluates an instant query whose whole expression is a range selector or subquery.
pub(crate) async fn matrix<'a>(
    ctx: &'a Context<'a>,
    node: &'a Node,
    source: &'a RangeSource,
) -> Result<(Vec<RangeSeries>, super::context::MemoryGuard), Error> {
    let mut all = Vec::new();
    let mut guard = ctx.reserve(0, 0)?;
    let mut batches = series(ctx, node.grid, source);
    while let Some(batch) = batches.next().await {
        // The result lists stored samples, so it must not contain estimates.
        batch?.for_each(ctx, (node.grid, source), None, |s, counts| {
            let mut slide = WindowCursor::new(s);
            let window = slide.window(source, node.grid.start);
            let range_series = match source.extended {
                None => window.to_series(s),
                Some(extended) => extended::to_series(s, &window, extended)?,
            };
            if let Some(windows) = &s.windows {
                let (resolution, name) = (windows.resolution(), s.labels.metric_name());
                ctx.annotate(Annotation::approximate(resolution, name, node.span));
            }
            if !range_series.floats.is_empty() || !range_series.histograms.is_empty() {
                let samples = range_series.floats.len() + range_series.histograms.len();
                if source.subquery().is_none() {
                    let touched = size(range_series.floats.len(), &range_series.histograms.values);
                    counts.touched[0] += touched;
                    counts.read[0] += match ctx.counts_all_reads() {
                        true => size(window.floats.len(), window.histograms.values),
                        false => touched,
                    };
                }
                guard.merge(ctx.reserve(range_series.memory(), samples as u64)?);
                all.push(range_series);
            }
            Ok(())
        })?;
    }
    Ok((all, guard))
}

/// Returns the sample count to record in the query statistics. A float counts as one sample, and a
/// histogram counts as several, depending on its size.
fn size(floats: usize, histograms: &[Arc<Histogram>]) -> u64 {
    floats as u64 + histograms.iter().map(sample_stats::size).sum::<u64>()
}

/// Adds a window's samples to the statistics. All samples count as `touched`, and the samples that
/// were not in the previous step's window also count as `read`.
fn count(counts: &mut Counts, grid: Grid, source: &RangeSource, step: usize, w: &Window<'_>) {
    if source.subquery().is_some() {
        return;
    }
    let all = size(w.floats.len(), w.histograms.values);
    counts.touched[step] += all;
    if step == 0 {
        counts.read[0] += all;
    } else if source.lookup.at.is_none() {
        let (_, after) = source.margins();
        let seen = w.end.saturating_add(after).saturating_sub(grid.step);
        // Scan from the end, because most windows have only a few new samples.
        let new = |times: &[i64]| times.iter().rev().take_while(|t| **t > seen).count();
        let histograms = w.histograms.len() - new(w.histograms.times);
        counts.read[step] += size(new(w.floats.times), &w.histograms.values[histograms..]);
    }
}
