//! Tests for the ruler: alert state, backfill, `for_each`, restarts, the API and rule uploads.

mod alert_state;
mod backfill;
mod backfill_storage;
mod cluster_status;
mod for_each;
mod generator;
mod listing;
mod metadata;
mod prometheus_rules;
mod restarts;
mod setup;
mod tenant_alertmanagers;
mod uploads;
