//! Tests for the ruler: backfill, restarts, problem reporting and rule uploads.

mod backfill;
mod cluster_status;
mod generator;
mod restarts;
mod uploads;
