//! Functions that take an instant vector.

pub(crate) mod absent;
pub(crate) mod buckets;
pub(crate) mod date;
pub(crate) mod histograms;
pub(crate) mod labels;
pub(crate) mod map;
pub(crate) mod math;
mod monotonicity;
pub(crate) mod sort;
