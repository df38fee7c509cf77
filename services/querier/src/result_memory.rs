//! Memory accounting for query results.
//!
//! The engine releases its reservations when evaluation ends, so the result is charged separately
//! until the client has received it.

use std::sync::Arc;

use varve_model::{Error, Series};
use varve_promql::source::{MemoryBudget, Reservation};
use varve_promql::value::{InstantSample, QueryValue, Value};
use varve_query::Session;

/// Reserves memory for a result from its query's budget.
///
/// # Errors
/// Fails if the result exceeds the budget.
pub(crate) fn reserve(session: &Session, value: &QueryValue) -> Result<Arc<Reservation>, Error> {
    let budget: Arc<dyn MemoryBudget> = session.budget();
    Ok(Arc::new(Reservation::new(&budget, memory(value))?))
}

/// Returns the memory usage of a result, in bytes.
fn memory(value: &QueryValue) -> usize {
    let sample = |s: &InstantSample| {
        let histogram = match &s.value {
            Value::Float(_) => 0,
            Value::Histogram(h) => h.memory(),
        };
        size_of::<InstantSample>() + s.labels.memory() + histogram
    };
    match value {
        QueryValue::Scalar { .. } => 0,
        QueryValue::String { value, .. } => value.len(),
        QueryValue::Vector(samples) => samples.iter().map(sample).sum(),
        QueryValue::Matrix(series) => matrix_memory(series),
    }
}

/// Returns the memory usage of the series of a matrix, in bytes.
pub(crate) fn matrix_memory(series: &[Series]) -> usize {
    series.iter().map(|s| size_of_val(s) + s.memory()).sum()
}
