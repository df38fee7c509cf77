//! Integration tests of the public block API.

mod common;
mod compact;
mod corruption;
mod deletions;
mod filters;
mod golden;
mod open_formats;
mod reads;
mod rollups;
mod round_trip;
mod slow_matchers;
mod weeks;
