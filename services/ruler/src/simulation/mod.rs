//! Tests of waiting, ownership and resending on a simulated clock.

mod chains;
mod fakes;
mod ownership;
mod query_memory;
mod waiting;
mod world;
