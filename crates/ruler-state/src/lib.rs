//! The state that rulers share: small, named JSON objects, of which the newest version wins.
//!
//! Every ruler holds all objects in memory, so reads and writes never wait. Background tasks copy
//! each change to three places, independently of each other:
//!
//! | Copy | Survives | Module |
//! |---|---|---|
//! | The data directory | A restart during a bucket outage | `local` |
//! | The other rulers | A handover during a bucket outage | `peers` |
//! | The bucket | The loss of all rulers | `bucket` |
//!
//! `docs/design/rules.md` gives the reasons.

mod bucket;
mod local;
mod objects;
mod peers;
mod store;
mod tenants;

pub use peers::Peers;
pub use store::{Deps, StateStore, Upload};

/// Time without a running ruler after which saved alerts are discarded, in milliseconds. Prometheus has
/// the same limit for restoring alerts.
pub const MAX_ALERT_STATE_AGE_MS: i64 = 3_600_000;
