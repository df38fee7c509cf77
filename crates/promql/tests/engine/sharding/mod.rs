//! Tests that a query returns the same result whether or not it is divided into shards.

mod cases;
mod compare;
mod fleet;
mod random;
