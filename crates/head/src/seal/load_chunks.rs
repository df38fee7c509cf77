//! Adds the chunks of a seal's files to their series.
//!
//! A file is kept as long as one of its chunks is in use, so most index entries describe chunks that
//! a later merge has replaced. The files are loaded newest first. A replaced chunk is then known as
//! such, and its series is not accessed.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;
use varve_model::TenantId;

use crate::activity::page::bit;
use crate::chunk::file::SealFile;
use crate::chunk::kind::Kind;
use crate::chunk::sealed::{Row, Sections};
use crate::seal::chunks::{self, IndexRow};
use crate::seal::names;
use crate::seal::write::Sealer;
use crate::state::State;
use crate::{HeadError, Result};

/// The kind, the window and the cut's log index of a chunk, and the page of its series.
type MergeKey = (Kind, i64, Option<u64>, u64);

/// For each key, a bitmap of the series that have a merged chunk in the files loaded so far.
type MergedChunks = HashMap<MergeKey, u64>;

/// Adds the chunk files `ids` to the partition's file table, and their chunks to the series.
pub(super) fn load_chunk_files(
    sealer: &Sealer,
    ids: &[u64],
    verify: bool,
    state: &mut State,
) -> Result<BTreeMap<u64, Arc<SealFile>>> {
    let (mut files, mut merged) = (BTreeMap::new(), MergedChunks::new());
    let mut ids = ids.to_vec();
    ids.sort_unstable();
    for id in ids.into_iter().rev() {
        let path = &sealer.dir.join(names::chunks(id));
        let too_many =
            || HeadError::corrupt(path, 0, "too many sealed files (the limit is 65,536)");
        let slot = state.files.free().ok_or_else(too_many)?;
        let sections = Sections::new(state.windows.clone());
        let mut loader = FileLoader { path, slot, sections, merged: &mut merged };
        let mut loaded = Ok(());
        let mut file = chunks::open(&*sealer.disk, path, id, verify, |index, end| {
            chunks::decode_index(index, end, |tenant, reference, rows| {
                if loaded.is_ok() {
                    loaded = loader.add_series(state, (tenant, reference), rows);
                }
            })
        })?;
        loaded?;
        file.sections = loader.sections.finish();
        let file = Arc::new(file);
        state.files.set(slot, Arc::clone(&file));
        files.insert(id, file);
    }
    Ok(files)
}

/// The state for loading one chunk file.
struct FileLoader<'a> {
    path: &'a Path,
    slot: u16,
    sections: Sections,
    merged: &'a mut MergedChunks,
}

impl FileLoader<'_> {
    /// Inserts the chunks that the file has of a series before the chunks from later files. Skips
    /// replaced chunks and the chunks of released cuts.
    fn add_series(
        &mut self,
        State { windows, tenants, .. }: &mut State,
        (id, reference): (&TenantId, u64),
        index_rows: &[IndexRow],
    ) -> Result<()> {
        let mut rows: SmallVec<Row, 8> = SmallVec::new();
        let mut merges: SmallVec<MergeKey, 2> = SmallVec::new();
        let mut newest = i64::MIN;
        for &IndexRow { ref header, merged, offset, len } in index_rows {
            // A skipped chunk needs a section too. A released cut is remembered only as long as a file
            // has a section of its window.
            let (section, window) = (self.sections.of(header), header.window());
            let cut =
                windows.cut_at(window, header.last_index).map(|cut| (cut.index, cut.released));
            let key = (header.kind, window, cut.map(|(index, _)| index), reference / 64);
            if cut.is_some_and(|(_, released)| released)
                || self.merged.get(&key).is_some_and(|series| series & bit(reference) != 0)
            {
                continue;
            }
            let row = section.and_then(|at| Row::new(header, (self.slot, at), (offset, len)));
            let too_large = || HeadError::corrupt(self.path, offset, "chunk is too large");
            rows.push(row.ok_or_else(too_large)?);
            merges.extend(merged.then_some(key));
            if cut.is_none() {
                windows.add_uncut(window, u64::from(header.count));
            }
            if header.kind != Kind::Exemplar {
                newest = newest.max(header.max);
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        // A merged chunk replaces no chunk of its own file.
        for key in merges {
            *self.merged.entry(key).or_default() |= bit(reference);
        }
        let unknown =
            || HeadError::corrupt(self.path, 0, format!("tenant {id} is not in the manifest"));
        let series = tenants.get_mut(id).ok_or_else(unknown)?.series.get_or_insert(reference);
        series.record.prepend(&rows);
        series.newest = series.newest.max(newest);
        Ok(())
    }
}
