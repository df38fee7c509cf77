//! Parses the parameters of `/query` and `/query_range`.
//!
//! Parameters are validated in the same order as in Prometheus, so both report the same error.

use std::time::{Duration, Instant};

use http::HeaderMap;
use varve_model::rollup::Resolution;
use varve_model::{Error, ErrorKind, TenantId};
use varve_promql::ast::Expr;
use varve_promql::parse::quote;
use varve_service::{Query, QueryLimits, RangeQuery, Stats};

use crate::request::form::Form;
use crate::request::params::{parse_bool, unsigned};
use crate::request::time::{format_go_duration, parse_duration_ns, parse_time};
use crate::response::envelope::ApiError;
use crate::state::QueryState;

/// Maximum number of steps in a range query.
const MAX_STEPS: i128 = 11_000;

/// Header that enables or disables start timestamps for one request.
const USE_START_TIMESTAMPS: &str = "X-Prometheus-Use-Start-Timestamps";

/// The unparsed parameters and the context of a query request.
pub(crate) struct QueryParams<'a> {
    pub(crate) state: &'a QueryState,
    pub(crate) tenant: &'a TenantId,
    pub(crate) headers: &'a HeaderMap,
    pub(crate) form: &'a Form,
}

impl QueryParams<'_> {
    /// Parses an instant query, represented as a range query with a step of 0.
    pub(crate) async fn instant(&self) -> Result<RangeQuery, ApiError> {
        let time = self.form.time("time")?.unwrap_or_else(|| self.state.clock.now_ms());
        Ok(RangeQuery { query: self.query().await?, start: time, end: time, step: 0 })
    }

    /// Parses a range query.
    pub(crate) async fn range(&self) -> Result<RangeQuery, ApiError> {
        let form = self.form;
        let time =
            |name: &str| parse_time(form.get(name)).map_err(|e| ApiError::parameter(name, e));
        let (start, end) = (time("start")?, time("end")?);
        if end < start {
            return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
        }
        let step =
            parse_duration_ns(form.get("step")).map_err(|e| ApiError::parameter("step", e))?;
        let too_small = || {
            ApiError::parameter(
                "step",
                "zero or negative query resolution step widths are not accepted. Try a positive integer",
            )
        };
        if step <= 0 {
            return Err(too_small());
        }
        if i128::from(end.saturating_sub(start)) * 1_000_000 / i128::from(step) > MAX_STEPS {
            return Err(ApiError::bad_data(
                "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)",
            ));
        }
        // Steps are whole milliseconds.
        let step = step / 1_000_000;
        if step == 0 {
            return Err(too_small());
        }
        Ok(RangeQuery { query: self.query().await?, start, end, step })
    }

    /// Returns whether the request enables a cost comparison. Always false if the `query-cost`
    /// feature is disabled.
    pub(crate) fn cost(&self) -> Result<bool, ApiError> {
        match self.form.get("cost") {
            "" => Ok(false),
            _ if !self.state.querier.engine_options().query_cost => Ok(false),
            text => parse_bool(text).map_err(|_| ApiError::parameter("cost", "must be a boolean")),
        }
    }

    /// Parses the expression and the options common to instant and range queries.
    async fn query(&self) -> Result<Query, ApiError> {
        let form = self.form;
        let timeout = self.timeout()?;
        let lookback = match form.get("lookback_delta") {
            "" => None,
            text => {
                let ns = parse_duration_ns(text).map_err(|e| {
                    ApiError::bad_data(format!("error parsing lookback delta duration: {e}"))
                })?;
                // Zero and negative values select the configured lookback delta.
                u64::try_from(ns).ok().filter(|ns| *ns > 0).map(Duration::from_nanos)
            }
        };
        let start_timestamps = self.start_timestamps()?;
        let max_source_resolution = self.max_source_resolution()?;
        let limits = request_limits(self.state.querier.query_limits(self.tenant), form)?;
        self.cost()?;
        let (started, allowed) =
            (Instant::now(), timeout.unwrap_or(Duration::MAX).min(limits.duration));
        form.scope.memory().set_timeout(allowed);
        let expr = expression(self.state, form).await?;
        // Parsing counts toward the timeout. Whole seconds keep the error message readable.
        let timeout = match started.elapsed().as_secs() {
            0 => timeout,
            seconds => Some(allowed.saturating_sub(Duration::from_secs(seconds))),
        };
        let stats = match form.get("stats") {
            "" => Stats::None,
            "all" => Stats::All,
            _ => Stats::Sums,
        };
        let analyze = form.flag("analyze")?;
        Ok(Query {
            text: form.get("query").to_owned(),
            expr,
            timeout,
            lookback,
            start_timestamps,
            max_source_resolution,
            clusters: form.clusters()?,
            limits,
            stats,
            analyze,
        })
    }

    fn timeout(&self) -> Result<Option<Duration>, ApiError> {
        let text = self.form.get("timeout");
        if text.is_empty() {
            return Ok(None);
        }
        let ns = parse_duration_ns(text).map_err(|e| ApiError::parameter("timeout", e))?;
        match u64::try_from(ns) {
            Ok(ns @ 1..) => Ok(Some(Duration::from_nanos(ns))),
            _ => {
                let message = format!("timeout must be positive, got {}", format_go_duration(ns));
                Err(ApiError::parameter("timeout", message))
            }
        }
    }

    /// Parses `max_source_resolution` into the coarsest resolution that it allows. Returns `None`
    /// if the parameter is missing or `auto`.
    fn max_source_resolution(&self) -> Result<Option<Resolution>, ApiError> {
        let (name, text) = ("max_source_resolution", self.form.get("max_source_resolution"));
        if text.is_empty() || text == "auto" {
            return Ok(None);
        }
        let ns = parse_duration_ns(text).map_err(|e| ApiError::parameter(name, e))?;
        let is_allowed = |r: &Resolution| r.ms() * 1_000_000 <= ns;
        match Resolution::ALL.into_iter().rfind(is_allowed) {
            Some(resolution) => Ok(Some(resolution)),
            None => Err(ApiError::parameter(name, "must not be negative")),
        }
    }

    fn start_timestamps(&self) -> Result<Option<bool>, ApiError> {
        let value = self.headers.get(USE_START_TIMESTAMPS).map(|v| v.as_bytes());
        let Some(value) = value.filter(|v| !v.is_empty()) else { return Ok(None) };
        parse_bool(&String::from_utf8_lossy(value)).map(Some).map_err(|e| {
            ApiError::bad_data(format!("error parsing {USE_START_TIMESTAMPS} header: {e}"))
        })
    }
}

/// Parses the `query` parameter.
pub(super) async fn expression(state: &QueryState, form: &Form) -> Result<Expr, ApiError> {
    let expr = form.expression(&state.querier.parse_options()).await?;
    expr.map_err(|e| ApiError::parameter("query", e))
}

/// Returns the server's limits, lowered by the limits in the request.
fn request_limits(server: QueryLimits, form: &Form) -> Result<QueryLimits, ApiError> {
    let invalid = |name: &str, e: &str| ApiError::bad_data(format!("error parsing {name}: {e}"));
    let number = |name: &str| match form.get(name) {
        "" => Ok(0),
        text => unsigned(text).map_err(|e| invalid(name, &e)),
    };
    let (series, samples) = (number("max_series")?, number("max_samples_read")?);
    let duration = match form.get("max_query_duration") {
        "" => Ok(0),
        text => parse_duration_ns(text),
    };
    let positive = |ns: i64| {
        u64::try_from(ns)
            .map_err(|_| format!("must not be negative, got {}", format_go_duration(ns)))
    };
    let duration = duration
        .and_then(positive)
        .map_err(|e| invalid("max_query_duration", &e))
        .map(Duration::from_nanos)?;
    let display = |d: Duration| format_go_duration(i64::try_from(d.as_nanos()).unwrap_or(i64::MAX));
    Ok(QueryLimits {
        series: lower("max_series", series, server.series, |n| n.to_string())?,
        samples: lower("max_samples_read", samples, server.samples, |n| n.to_string())?,
        duration: lower("max_query_duration", duration, server.duration, display)?,
    })
}

/// Returns the requested limit, or the server's limit if none is requested. Zero means no limit.
/// Fails if the requested limit exceeds the server's.
fn lower<T: Copy + Default + PartialOrd>(
    name: &str,
    requested: T,
    server: T,
    show: impl Fn(T) -> String,
) -> Result<T, ApiError> {
    let none = T::default();
    match requested == none {
        true => Ok(server),
        false if server == none || requested <= server => Ok(requested),
        false => Err(ApiError::bad_data(format!(
            "requested {name} of {} exceeds the server limit of {}",
            show(requested),
            show(server)
        ))),
    }
}

/// Converts a querier error. An invalid expression is reported as an invalid `query` parameter.
pub(crate) fn query_error(e: Error) -> ApiError {
    match e.kind {
        ErrorKind::Invalid => ApiError::parameter("query", e.message),
        _ => e.into(),
    }
}

/// Returns Prometheus' deprecation warning if `stats` has an unsupported value.
pub(crate) fn deprecated_stats_warning(form: &Form) -> Option<String> {
    let stats = form.get("stats");
    let is_deprecated = !matches!(stats, "" | "true" | "all");
    is_deprecated.then(|| {
        format!(
            "value {} for parameter \"stats\" is deprecated and will be rejected in the next major release, use \"true\" or \"all\"",
            quote(stats)
        )
    })
}
