//! Error helpers for reads.

use varve_bucket::CatalogError;
use varve_model::Error;

/// Wraps an error from reading the catalog.
pub(crate) fn catalog(e: CatalogError) -> Error {
    Error::new(e.kind(), format!("failed to read catalog: {e}"))
}
