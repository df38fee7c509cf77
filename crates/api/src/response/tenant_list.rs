//! Builds a success response from the items of one or several tenants.

use axum::response::Response;
use futures::{Stream, StreamExt, stream};
use http::StatusCode;
use serde::Serialize;
use varve_model::{Error, RequestMemory, TenantId};

use crate::request::scope::RequestScope;
use crate::request::tenant::Tenants;
use crate::response::envelope::{ApiError, SUCCESS_PREFIX, json};

/// Maximum number of tenants whose items are fetched concurrently.
const FETCH_CONCURRENCY: usize = 4;
/// Maximum capacity of a growing string, as a multiple of its length.
const GROWTH_FACTOR: usize = 2;

/// Returns the results of `fetch` in the order of `tenants`. Only a few results are in memory at once.
pub(crate) fn fetch_each<T, F>(
    tenants: &[TenantId],
    fetch: impl FnMut(TenantId) -> F,
) -> impl Stream<Item = Result<T, ApiError>> + Unpin
where
    F: Future<Output = Result<T, ApiError>>,
{
    stream::iter(Vec::from(tenants)).map(fetch).buffered(FETCH_CONCURRENCY)
}

/// A response body that contains a JSON list.
///
/// The limits of a tenant bound its own items, but not the items of many tenants. The body for
/// several tenants therefore counts as request memory.
pub(crate) struct ListBody {
    text: String,
    len: usize,
    memory: RequestMemory,
}

impl ListBody {
    /// Creates an empty list. `prefix` is the JSON text of the data before the list.
    pub(crate) fn new(prefix: &str, tenants: &Tenants, scope: &RequestScope) -> Self {
        let memory =
            if tenants.has_several() { scope.memory().clone() } else { RequestMemory::default() };
        Self { text: [SUCCESS_PREFIX, prefix, "["].concat(), len: 0, memory }
    }

    /// Returns the number of items.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Appends an item.
    ///
    /// # Errors
    /// Fails if the request memory is exhausted.
    pub(crate) fn push(&mut self, item: &impl Serialize) -> Result<(), Error> {
        let item = serde_json::to_string(item).unwrap_or_default();
        self.memory.charge(GROWTH_FACTOR * (item.len() + 1))?;
        if self.len > 0 {
            self.text.push(',');
        }
        self.text.push_str(&item);
        self.len += 1;
        Ok(())
    }

    /// Returns the response. `suffix` is the JSON text of the data after the list.
    pub(crate) fn finish(mut self, suffix: &str) -> Response {
        self.text.extend(["]", suffix, "}"]);
        json(StatusCode::OK, self.text)
    }
}
