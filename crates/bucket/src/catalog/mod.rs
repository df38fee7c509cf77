//! The catalog: which blocks a tenant has, in immutable numbered versions.
//!
//! ```text
//! commit:  newest ─▶ apply changes ─▶ leaves ─▶ manifest v+1 if absent ─▶ floor again ─▶ hint
//! read:    hint ─▶ floor ─▶ manifest ─▶ probe v+1, v+2, v+4 … ─▶ leaves on demand
//! ```
//!
//! A version never changes once it is there, so whatever was read of it stays
//! true; what is newest is found by probing. Read on in `newest.rs` (finding),
//! `commit.rs` (writing), `gc.rs` (deleting) and, for the rules that hold them
//! together (C-1 …), `docs/formats/catalog.md`.

pub mod gc;
pub mod rebuild;

mod apply;
mod block_marks;
mod change;
mod commit;
mod config;
mod contention;
mod deleted_cuts;
mod deletions;
mod error;
mod floor;
mod format;
mod last_known;
mod leaves;
mod lost;
mod newest;
mod overlap;
mod queue;
mod raw_horizon;
mod receipts;
mod recover;
mod refresh_ahead;
mod scan;
mod set_aside;
mod snapshot;
mod tenant;

pub use change::{BlockKey, Cause, Change, Clean, Committed, CutKey, SetAside};
pub use config::CatalogConfig;
pub use deletions::MAX_DELETIONS;
pub use error::{CatalogError, Result};
pub use floor::Floor;
pub use format::{LeafRef, ListedDeletion};
pub use last_known::{LastKnown, Latest};
pub use receipts::Receipt;
pub use refresh_ahead::RefreshAhead;
pub use snapshot::{Pin, Snapshot};
pub use tenant::Catalog;
