//! Extractors and parsers for the parts of a request: tenant, identity, parameters and body.

pub(crate) mod audit_record;
pub(crate) mod body;
pub(crate) mod caller;
pub(crate) mod form;
pub(crate) mod identity;
pub(crate) mod params;
pub(crate) mod peer;
pub(crate) mod scope;
pub(crate) mod tenant;
pub(crate) mod time;
pub(crate) mod zstd_body;
