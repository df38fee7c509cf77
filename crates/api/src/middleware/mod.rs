//! Middleware that applies to every request. [`crate::router()`] defines the order.

pub(crate) mod audit;
pub(crate) mod authorize;
pub(crate) mod browser;
pub(crate) mod deliver;
pub(crate) mod external_periods;
pub(crate) mod instrument;
pub(crate) mod normalize_path;
pub(crate) mod panic;
pub(crate) mod trace;
