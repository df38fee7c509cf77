//! Integration tests of the bucket and the catalog through their public API.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod backends;
mod catalog;
mod common;
mod contention;
mod deletions;
mod floors;
mod fresh;
mod gc;
mod merged;
mod paused_commits;
mod readers;
mod rebuild;
mod round_trips;
mod s3_faults;
mod store;
mod suitability;
