//! The catalog: the list of a tenant's blocks, stored in the bucket as immutable numbered versions.
//!
//! The catalog consists of four kinds of object:
//!
//! - A *manifest* defines one version and references the version's leaves.
//! - A *leaf* lists the blocks of one two-hour window.
//! - The *floor* records the highest version that has been garbage collected.
//! - The *hint* holds a recent version number.
//!
//! A commit uploads the leaves that changed and creates the next manifest, unless that manifest
//! already exists. It then checks the floor and updates the hint. A reader starts at the hint,
//! probes for newer manifests, and loads leaves on demand. A version never changes after it is
//! created, so it can be cached indefinitely.
//!
//! See `newest.rs` for reading, `commit.rs` for writing, `gc.rs` for garbage collection, and
//! `docs/formats/catalog.md` for the invariants, which comments cite as C-1, C-2 and so on.

pub mod gc;
pub mod rebuild;

mod apply;
mod block_marks;
mod change;
mod commit;
mod config;
mod contention;
mod contents;
mod damage;
mod deleted_cuts;
mod deletions;
mod disk_limit;
mod error;
mod floor;
mod floor_gc;
mod format;
mod install;
mod last_known;
mod leaf_files;
mod leaves;
mod lost;
mod new_blocks;
mod newest;
mod overlap;
mod quarantine;
mod queue;
mod raw_horizon;
mod receipts;

mod refresh_ahead;
mod renewal;
mod restore;
mod rollback;
mod scan;
mod snapshot;
mod stranded;
mod tenant;
mod undone_imports;
mod uploads;
mod warm_up;
mod wipe;

pub use change::{BlockKey, Cause, Change, CleanBlocks, CommitOutcome, CutKey};
pub use config::CatalogConfig;
pub use contents::CatalogContents;
pub use damage::Damage;
pub use deletions::MAX_DELETIONS;
pub use error::{CatalogError, Result};
pub use floor::Floor;
pub use format::{LeafRef, ListedDeletion};
pub use last_known::{LastKnown, LatestSnapshot};
pub use receipts::Receipt;
pub use refresh_ahead::RefreshAhead;
pub use renewal::UploadedBlock;
pub use restore::{ExpiredBlocks, Restore};
pub use snapshot::{Pin, Snapshot};
pub use tenant::Catalog;
pub use undone_imports::UndoRecord;
pub use uploads::Uploads;
