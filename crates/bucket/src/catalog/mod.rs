//! The catalog: the list of a tenant's blocks, in immutable numbered versions.
//!
//! ```text
//! commit:  newest ─▶ apply changes ─▶ leaves ─▶ manifest v+1 if absent ─▶ floor again ─▶ hint
//! read:    hint ─▶ floor ─▶ manifest ─▶ probe v+1, v+2, v+4 … ─▶ leaves on demand
//! ```
//!
//! A version never changes after it is created, so it can be cached indefinitely. The newest
//! version is found by probing. See `newest.rs` for reading, `commit.rs` for writing, `gc.rs` for
//! garbage collection, and `docs/formats/catalog.md` for the invariants (C-1 and following).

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
mod quarantine;
mod queue;
mod raw_horizon;
mod receipts;
mod recover;
mod refresh_ahead;
mod scan;
mod snapshot;
mod tenant;

pub use change::{BlockKey, Cause, Change, CleanBlocks, CommitOutcome, CutKey, QuarantinedBlock};
pub use config::CatalogConfig;
pub use deletions::MAX_DELETIONS;
pub use error::{CatalogError, Result};
pub use floor::Floor;
pub use format::{LeafRef, ListedDeletion};
pub use last_known::{LastKnown, LatestSnapshot};
pub use receipts::Receipt;
pub use refresh_ahead::RefreshAhead;
pub use snapshot::{Pin, Snapshot};
pub use tenant::Catalog;
