//! Handler of `/status/tsdb`, which reports the cardinality of recent series in the format of
//! Prometheus' head statistics.
//!
//! With several partitions, some counts are approximate; see
//! [`varve_service::Querier::cardinality`].

use axum::response::Response;
use varve_wire::v1::{Cardinality, NamedCount};

use crate::request::form::Form;
use crate::request::params::integer;
use crate::request::tenant::Tenant;
use crate::response::envelope::{ApiError, query_success};
use crate::response::json::{push_list, push_string};
use crate::state::QueryState;

/// Default number of entries per list.
const DEFAULT_LIMIT: usize = 10;
const MAX_LIMIT: usize = 10_000;

pub(crate) async fn tsdb(
    state: QueryState,
    Tenant(tenant): Tenant,
    form: Form,
) -> Result<Response, ApiError> {
    let limit = limit(&form)?;
    let result = state.querier.cardinality(tenant, limit).await?;
    Ok(query_success(result, |out, stats| push(out, &stats)))
}

/// Parses the maximum number of entries per list.
pub(super) fn limit(form: &Form) -> Result<usize, ApiError> {
    match form.get("limit") {
        "" => Ok(DEFAULT_LIMIT),
        text => match integer(text).map(usize::try_from) {
            Ok(Ok(limit)) if limit > MAX_LIMIT => {
                Err(ApiError::bad_data(format!("limit must not exceed {MAX_LIMIT}")))
            }
            Ok(Ok(limit)) if limit > 0 => Ok(limit),
            _ => Err(ApiError::bad_data("limit must be a positive number")),
        },
    }
}

fn push(out: &mut String, stats: &Cardinality) {
    let Cardinality { series, label_pairs, chunks, min_time, max_time, .. } = stats;
    // Prometheus reports these values for an empty head.
    let (min, max) = (min_time.unwrap_or(i64::MAX), max_time.unwrap_or(i64::MIN));
    out.push_str(&format!(
        "{{\"headStats\":{{\"numSeries\":{series},\"numLabelPairs\":{label_pairs},\
         \"chunkCount\":{chunks},\"minTime\":{min},\"maxTime\":{max}}}"
    ));
    for (name, list) in [
        ("seriesCountByMetricName", &stats.series_by_metric),
        ("labelValueCountByLabelName", &stats.values_by_label),
        ("memoryInBytesByLabelName", &stats.memory_by_label),
        ("seriesCountByLabelValuePair", &stats.series_by_pair),
    ] {
        out.push_str(&format!(",\"{name}\":"));
        push_list(out, list, |out, NamedCount { name, count }| {
            out.push_str("{\"name\":");
            push_string(out, name);
            out.push_str(&format!(",\"value\":{count}}}"));
        });
    }
    out.push('}');
}
