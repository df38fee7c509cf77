//! Tests of waiting, ownership and resending on a simulated clock.

mod chains;
mod fakes;
mod last_output;
mod ownership;
mod query_memory;
mod waiting;
mod world;
