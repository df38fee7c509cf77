//! Tests of ownership, resending and stale markers on a simulated clock. `tests/simulation` covers late data.

mod deleted_series;
mod evaluation;
mod fakes;
mod ownership;
mod stale_markers;
mod uploads;
mod world;
