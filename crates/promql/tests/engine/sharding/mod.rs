//! Tests that a query returns the same result whether or not it is divided into shards.

mod cases;
pub(crate) mod compare;
mod fleet;
pub(crate) mod random;
