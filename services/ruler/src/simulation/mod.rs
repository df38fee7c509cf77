//! Tests of ownership and resending on a simulated clock. `tests/simulation` covers late data.

mod fakes;
mod last_output;
mod ownership;
mod query_memory;
mod slow_passes;
mod world;
