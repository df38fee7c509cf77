//! The *index file*: the records, the dictionary and the postings of the last seal, in the form that
//! they have in memory. A restart copies them instead of rebuilding them.
//!
//! The file is derived from the other files of its seal, so it is not synced. If it is missing,
//! outdated or damaged, a restart rebuilds the index from these files.

mod frames;
mod read;
mod write;

use varve_model::format::Data;

pub(super) use self::read::read;
pub(super) use self::write::write;
use super::magic::Magic;

const MAGIC: Magic = Magic(b"VRVINDX", Data::SealIndex);
