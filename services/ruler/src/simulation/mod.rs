//! Tests of ownership and resending on a simulated clock. `tests/simulation` covers late data.

mod evaluation;
mod fakes;
mod ownership;
mod world;
