//! Handlers for rules and alerts: listing, uploading and backfilling.

pub(crate) mod api_types;
pub(crate) mod backfill;
pub(crate) mod list;
mod tenant_names;
pub(crate) mod upload;
pub(crate) mod visibility;
