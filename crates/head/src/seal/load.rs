//! Loads the last seal when a partition is opened.
//!
//! Files that the manifest does not list are left over from an interrupted seal and are deleted.
//! Any corruption fails the load with the file name and offset.
//!
//! The chunk files are loaded first, and create series that have no labels yet. The series files
//! then provide the labels. A series without chunks therefore never enters the index.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use smallvec::SmallVec;
use varve_disk::Disk;
use varve_model::TenantId;
use varve_model::format::Data;

use crate::file::SealFile;
use crate::kind::Kind;
use crate::page_activity::INACTIVE;
use crate::seal::activity::SealedActivity;
use crate::seal::chunks::{self, IndexRow};
use crate::seal::manifest::{self, Manifest};
use crate::seal::names;
use crate::seal::series_file;
use crate::seal::write::{Sealer, SeriesFile};
use crate::sealed::{Files, Row, Sections};
use crate::state::State;
use crate::tenant::Tenant;
use crate::windows::Windows;
use crate::{HeadError, Result};

/// A partition's state as of its last seal.
pub(crate) struct LoadedSeal {
    pub(crate) state: State,
    pub(crate) sealer: Sealer,
}

/// Loads the last seal in `dir`, creating the directory if necessary.
pub(crate) fn load(
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    partition: u32,
    verify: bool,
) -> Result<LoadedSeal> {
    disk.create_dir_all(&dir).map_err(HeadError::io("create", &dir))?;
    let mut sealer = Sealer {
        disk,
        dir,
        partition,
        chunks: BTreeMap::new(),
        series: Vec::new(),
        next_reference: 0,
        retired: Vec::new(),
        uncertain_files: Vec::new(),
        low_space: false,
    };
    let mut state = State::default();
    let path = sealer.dir.join(names::MANIFEST);
    let Some(body) = names::unwrap(&*sealer.disk, &path, manifest::MAGIC)? else {
        remove_orphans(&sealer)?;
        return Ok(LoadedSeal { state, sealer });
    };
    // A killed process may have renamed the manifest without syncing the directory. The log is
    // purged based on this manifest, so the rename must be durable.
    sealer.disk.sync_dir(&sealer.dir).map_err(HeadError::io("sync", &sealer.dir))?;
    let Some(mut manifest) = Manifest::decode(&body).map_err(names::malformed(&path, 8))? else {
        let source = Data::SealManifest.retired_layout("a manifest without HA writers");
        return Err(HeadError::Format { path, source });
    };
    if manifest.partition != partition {
        let detail =
            format!("manifest belongs to partition {}, expected {partition}", manifest.partition);
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    (state.term, state.applied, state.sealed) = (manifest.term, manifest.index, manifest.index);
    state.next_reference = manifest.next_reference;
    sealer.next_reference = manifest.next_reference;
    state.windows = manifest.windows;
    state.manifest_len = body.len() as u64 + names::WRAP;

    state.tenants = manifest.tenants.keys().map(|id| (id.clone(), Tenant::default())).collect();
    // Load the files in the order they were written, because a merged chunk replaces chunks in
    // earlier files.
    manifest.chunks.sort_unstable();
    for id in &manifest.chunks {
        let path = sealer.dir.join(names::chunks(*id));
        let file = load_chunk_file(&*sealer.disk, &path, *id, verify, &mut state)?;
        sealer.chunks.insert(*id, file);
    }
    let mut inactive_series = Vec::new();
    // Both maps have the same keys.
    for (tenant, stored) in state.tenants.values_mut().zip(manifest.tenants.into_values()) {
        for (reference, newest) in stored.newest {
            if let Some(series) = tenant.series.get_mut(reference) {
                series.newest = newest;
            }
        }
        for series in tenant.series.values_mut() {
            series.writer = stored.writers.get(series.reference);
            tenant.sealed_until = tenant.sealed_until.max(series.newest);
        }
        (tenant.max_time, tenant.out_of_order) = (stored.max_time, stored.out_of_order);
        tenant.set_metadata(stored.metadata);
        tenant.released_at = stored.released_at;
        tenant.released_cuts = stored.released_cuts;
        let SealedActivity { inactive, released_active, released_inactive } = stored.activity;
        for (hashes, is_active) in [(released_active, true), (released_inactive, false)] {
            hashes.into_iter().for_each(|hash| tenant.active.add_released_hash(hash, is_active));
        }
        inactive_series.push(inactive);
    }
    for (id, count) in &manifest.series {
        let file = load_series(&sealer, *id, *count, &mut state)?;
        state.series_len += file.len;
        sealer.series.push(file);
    }
    if let Some((id, tenant)) = state.tenants.iter().find(|(_, t)| t.series.len() > t.index.len()) {
        let count = tenant.series.len() - tenant.index.len();
        let detail = format!("{count} series of tenant {id} have chunks but are in no series file");
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    for (tenant, inactive) in state.tenants.values_mut().zip(inactive_series) {
        inactive.into_iter().for_each(|reference| tenant.set_age(reference, INACTIVE));
    }
    remove_orphans(&sealer)?;
    state.recount_memory();
    Ok(LoadedSeal { state, sealer })
}

/// Adds a chunk file to the partition's file table, and adds the file's chunks to their series.
fn load_chunk_file(
    disk: &dyn Disk,
    path: &Path,
    id: u64,
    verify: bool,
    state: &mut State,
) -> Result<Arc<SealFile>> {
    let too_many = || HeadError::corrupt(path, 0, "too many sealed files (the limit is 65,536)");
    let slot = state.files.free().ok_or_else(too_many)?;
    let mut sections = Sections::new(state.windows.clone());
    let mut loaded = Ok(());
    let mut file = chunks::open(disk, path, id, verify, |tenant, reference, rows| {
        if loaded.is_ok() {
            loaded = load_rows(state, (path, slot, &mut sections), (tenant, reference), rows);
        }
    })?;
    loaded?;
    file.sections = sections.finish();
    let file = Arc::new(file);
    state.files.set(slot, Arc::clone(&file));
    Ok(file)
}

/// Adds the chunks that one file has of a series.
///
/// Chunks of released cuts are skipped. A merged chunk replaces the chunks that it was merged from.
fn load_rows(
    State { files, windows, tenants, .. }: &mut State,
    (path, slot, sections): (&Path, u16, &mut Sections),
    (id, reference): (&TenantId, u64),
    index_rows: &[IndexRow],
) -> Result<()> {
    let unknown = || HeadError::corrupt(path, 0, format!("tenant {id} is not in the manifest"));
    let tenant = tenants.get_mut(id).ok_or_else(unknown)?;
    let mut rows: SmallVec<[Row; 8]> = SmallVec::new();
    rows.extend_from_slice(tenant.series.get(reference).map_or(&[], |series| &series.sealed));
    let mut newest = i64::MIN;
    for index_row in index_rows {
        let chunk = index_row.chunk();
        let section = sections.of(&chunk);
        let cut = windows.cut_at(chunk.window(), chunk.last_index).map(|c| (c.index, c.released));
        if cut.is_some_and(|(_, released)| released) {
            continue;
        }
        let at = (index_row.offset, index_row.len);
        let row = section.and_then(|section| Row::new(&chunk, (slot, section), at));
        let row = row.ok_or_else(|| HeadError::corrupt(path, at.0, "chunk is too large"))?;
        let mut replaced_samples = 0;
        if index_row.merged {
            let key = (chunk.kind, chunk.window(), cut.map(|(index, _)| index));
            rows.retain(|old| {
                let is_replaced = section_key(files, windows, old) == Some(key);
                replaced_samples += if is_replaced { u64::from(old.count()) } else { 0 };
                !is_replaced
            });
        }
        if cut.is_none() {
            windows.add_uncut(chunk.window(), u64::from(chunk.count));
            windows.take_uncut(chunk.window(), replaced_samples);
        }
        if chunk.kind != Kind::Exemplar {
            newest = newest.max(chunk.max);
        }
        rows.push(row);
    }
    if !rows.is_empty() {
        let series = tenant.series.get_or_insert(reference);
        (series.sealed, series.newest) = (rows.as_slice().into(), series.newest.max(newest));
    }
    Ok(())
}

/// Returns the kind, the window and the cut's log index for a chunk in a file that is already
/// loaded.
fn section_key(files: &Files, windows: &Windows, row: &Row) -> Option<(Kind, i64, Option<u64>)> {
    let section = files.section(row)?;
    let cut = windows.cut_at(section.window, section.index).map(|c| c.index);
    Some((section.kind, section.window, cut))
}

/// Loads a series file, indexes the series that still have chunks, and restores the labels of the
/// active released series.
fn load_series(sealer: &Sealer, id: u64, count: u64, state: &mut State) -> Result<SeriesFile> {
    let path = sealer.dir.join(names::series(id));
    let body = names::unwrap(&*sealer.disk, &path, series_file::MAGIC)?
        .ok_or_else(|| HeadError::corrupt(&path, 0, "the file is missing"))?;
    let State { tenants, next_reference, .. } = state;
    let mut sorted = true;
    let decoded = series_file::decode(&body, *next_reference, |id, reference, mut stored| {
        let Some(tenant) = tenants.get_mut(id) else { return };
        let series = tenant.series.get_mut(reference).filter(|series| !series.labels_sealed);
        let Some(series) = series else {
            tenant.active.restore_labels(reference, || stored.labels(), tenant.max_time);
            return;
        };
        series.labels_sealed = true;
        sorted &= tenant.index.last() < reference;
        if sorted {
            let pairs = stored.intern(&mut tenant.index);
            tenant.add_interned(reference, &stored.labels(), &pairs);
        }
    });
    let decoded = decoded.map_err(names::malformed(&path, 8))?;
    if !sorted {
        return Err(HeadError::corrupt(
            &path,
            8,
            "series references are not in ascending order across files",
        ));
    }
    if decoded != count {
        let detail = format!("file has {decoded} series, but the manifest records {count}");
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    Ok(SeriesFile { id, series: count, len: body.len() as u64 + names::WRAP })
}

/// Deletes files that the manifest does not list.
///
/// The directory is synced first, because the manifest's rename may not be durable yet. A crash
/// could otherwise restore an older manifest that lists the deleted files.
fn remove_orphans(sealer: &Sealer) -> Result<()> {
    let mut listed: Vec<String> = sealer.chunks.keys().map(|id| names::chunks(*id)).collect();
    listed.extend(sealer.series.iter().map(|file| names::series(file.id)));
    let dir = &sealer.dir;
    let is_seal_file =
        |name: &String| [".chunks", ".series", ".tmp"].iter().any(|e| name.ends_with(e));
    let mut orphans = sealer.disk.list(dir).map_err(HeadError::io("list", dir))?;
    orphans.retain(|name| is_seal_file(name) && !listed.contains(name));
    if !orphans.is_empty() {
        sealer.disk.sync_dir(dir).map_err(HeadError::io("sync", dir))?;
    }
    for name in orphans {
        let path = dir.join(&name);
        sealer.disk.remove(&path).map_err(HeadError::io("remove", &path))?;
    }
    Ok(())
}
