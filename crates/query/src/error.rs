//! Error helpers for reads.

use varve_bucket::CatalogError;
use varve_model::{Error, ErrorKind};

/// Wraps an error from reading the catalog.
pub(crate) fn catalog(e: CatalogError) -> Error {
    Error::new(e.kind(), format!("failed to read catalog: {e}"))
}

/// Converts the error for a block whose files are missing into a corruption error. Used when no
/// newer catalog version replaces the block.
pub(crate) fn lost(e: Error) -> Error {
    Error::new(
        ErrorKind::Corrupt,
        format!("an object that the catalog lists is missing from the bucket: {e}"),
    )
}

/// Returns whether the error means that blocks no longer exist. A newer catalog version should list
/// their replacements.
pub(crate) fn is_gone(e: &Error) -> bool {
    matches!(e.kind, ErrorKind::NotFound | ErrorKind::Conflict)
}
