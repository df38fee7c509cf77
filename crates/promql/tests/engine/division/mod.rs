//! Tests that a query returns the same result whether or not it is divided by cluster, and that
//! the clusters evaluate as much of it as possible.

mod cases;
mod clusters;
mod random;
