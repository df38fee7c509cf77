//! Tests for the ruler: alert state, backfill, `for_each`, restarts, the API and rule uploads.

mod alert_state;
mod backfill;
mod backfill_storage;
mod bucket_outage;
mod client;
mod cluster_status;
mod duplicates;
mod for_each;
mod generator;
mod late_data;
mod limits;
mod listing;
mod metadata;
mod prometheus_rules;
mod queue;
mod quotas;
mod remote_senders;
mod removal;
mod restarts;
mod setup;
mod source_tenants;
mod tenant_alertmanagers;
mod tenant_label;
mod tenant_lists;
mod upgrade;
mod uploads;
