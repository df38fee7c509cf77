//! Tracks the senders that write to the cluster and alerts on their problems.
//!
//! Every ruler polls all distributors into its own `table` of senders, from which its rules learn
//! which senders are behind. One ruler (the owner) also evaluates the built-in alerts, serves the
//! sender list, and saves the table so that it is known after an outage.
//! `docs/design/rules.md` gives the reasons.
//!
//! | Alert | Condition | Module |
//! |---|---|---|
//! | `SenderDown` | An expected sample is missing, and no request arrives. | `liveness` |
//! | `SenderBehind` | The samples arrive too late for the rules. | `liveness` |
//! | `SenderLabelCollision` | Several clusters use the same external labels. | `collision` |
//! | `SenderCardinalitySpike` | The series count grows quickly. | `growth` |
//! | `SenderReplicaMismatch` | The replicas of an HA pair label the same series differently. | `mismatch` |
//!
//! The owner also finds the periods that a sender has not delivered (`gaps`).

mod builtin;
mod collision;
mod failed_polls;
mod gaps;
mod growth;
mod liveness;
mod metrics;
mod mismatch;
mod monitor;
mod owner;
mod rate_history;
mod rpc;
mod saved;
mod server_checks;
mod stored_series;
mod table;

pub use collision::COLLISION_QUERIES;
pub use gaps::gaps_of;
pub use monitor::{Deps, Options, SenderMonitor, TenantSettings};
