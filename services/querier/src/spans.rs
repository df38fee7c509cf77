//! The trace spans of a PromQL query.

use varve_model::TenantId;
use varve_promql::engine::Query;
use varve_promql::value::QueryStats;
use varve_runtime::trace::Span;

/// Starts the span of a whole query, including its time in the queue.
pub(crate) fn query(tenant: &TenantId, query: &Query) -> Span {
    let span = with_range(Span::start("query"), query);
    span.set_text("varve.tenant", tenant);
    span.set_text("varve.query", &query.text);
    span.set_number("varve.step_ms", query.step_ms);
    span
}

/// Starts the span of one run of the engine, which covers the steps that are not cached.
pub(crate) fn evaluation(query: &Query) -> Span {
    with_range(Span::start("evaluate"), query)
}

/// Adds the engine's statistics to the span of a query.
pub(crate) fn record_stats(span: &Span, stats: &QueryStats) {
    span.set_number("varve.series", stats.series);
    span.set_number("varve.samples", stats.samples_read);
    span.set_number("varve.peak_samples", stats.peak_samples);
}

fn with_range(span: Span, query: &Query) -> Span {
    span.set_number("varve.start_ms", query.start_ms);
    span.set_number("varve.end_ms", query.end_ms);
    span
}
