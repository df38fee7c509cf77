//! Tests of waiting, ownership and resending on a simulated clock.

mod fakes;
mod ownership;
mod waiting;
mod world;
