//! Loads the last seal when a partition is opened.
//!
//! Files that the manifest does not list are left over from an interrupted seal and are deleted.
//! Any corruption fails the load with the file name and offset.
//!
//! The series come from the index file. Without that file, the chunk files are loaded first, and
//! create series that have no labels yet. The series files then provide the labels. A series without
//! chunks therefore never enters the index.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use varve_disk::Disk;
use varve_model::TenantId;

use crate::activity::page::INACTIVE;
use crate::activity::released_groups::UnlabeledSeries;
use crate::chunk::file::SealFile;
use crate::seal::activity::SealedActivity;
use crate::seal::load_chunks::load_chunk_files;
use crate::seal::manifest::{self, Manifest};
use crate::seal::series_file;
use crate::seal::write::{Sealer, SeriesFile};
use crate::seal::{index_file, names};
use crate::state::State;
use crate::state::dropped_markers::DroppedMarker;
use crate::state::tenant::Tenant;
use crate::{HeadError, Result};

/// A partition's state as of its last seal.
pub(crate) struct LoadedSeal {
    pub(crate) state: State,
    pub(crate) sealer: Sealer,
    /// The dropped stale markers by tenant. The caller adds them to `state` after setting their pool.
    pub(crate) markers: BTreeMap<TenantId, Vec<DroppedMarker>>,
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
    let path = sealer.dir.join(names::MANIFEST);
    let Some(body) = names::unwrap(&*sealer.disk, &path, manifest::MAGIC)? else {
        remove_orphans(&sealer)?;
        return Ok(LoadedSeal { state: State::default(), sealer, markers: BTreeMap::new() });
    };
    // A killed process may have renamed the manifest without syncing the directory. The log is
    // purged based on this manifest, so the rename must be durable.
    sealer.disk.sync_dir(&sealer.dir).map_err(HeadError::io("sync", &sealer.dir))?;
    let manifest = Manifest::decode(&body).map_err(names::malformed(&path, 8))?;
    if manifest.partition != partition {
        let detail =
            format!("manifest belongs to partition {}, expected {partition}", manifest.partition);
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    sealer.next_reference = manifest.next_reference;
    let indexed = load_index(&sealer, &manifest, verify);
    let is_indexed = indexed.is_some();
    let mut state;
    (state, sealer.chunks) = match indexed {
        Some(loaded) => loaded,
        None => {
            let mut state = without_series(&manifest);
            let files = load_chunk_files(&sealer, &manifest.chunks, verify, &mut state)?;
            (state, files)
        }
    };
    state.manifest_len = body.len() as u64 + names::WRAP;
    let (mut inactive_series, mut has_released) = (Vec::new(), false);
    // Both maps have the same keys.
    for (tenant, stored) in state.tenants.values_mut().zip(manifest.tenants.into_values()) {
        for (reference, newest) in stored.newest {
            if let Some(series) = tenant.series.get_mut(reference) {
                series.newest = newest;
            }
        }
        for series in tenant.series.values_mut() {
            series.writer = stored.writers.get(series.reference);
            tenant.ha_series += series.writer.ha_series();
            tenant.sealed_until = tenant.sealed_until.max(series.newest);
        }
        (tenant.max_time, tenant.out_of_order) = (stored.max_time, stored.out_of_order);
        tenant.set_metadata(stored.metadata);
        tenant.released_at = stored.released_at;
        tenant.released_cuts = stored.released_cuts;

        let SealedActivity { inactive, released_active, released_inactive, released_groups } =
            stored.activity;
        let unlabeled = UnlabeledSeries::new(&released_active, &released_groups);
        has_released |= !released_active.is_empty();
        for (hashes, is_active) in [(released_active, true), (released_inactive, false)] {
            hashes.into_iter().for_each(|hash| tenant.active.add_released_hash(hash, is_active));
        }
        tenant.active.unlabeled = unlabeled;
        tenant.series.unlisted_refresh = manifest.index;
        inactive_series.push(inactive);
    }
    let listed: u64 = manifest.series.iter().map(|(_, count)| count).sum();
    let loaded: u64 = state.tenants.values().map(|tenant| tenant.series.len() as u64).sum();
    let needs_labels = !is_indexed || (has_released && listed > loaded);
    for (id, count) in &manifest.series {
        let file = load_series(&sealer, (*id, *count), needs_labels, &mut state)?;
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
    if !is_indexed {
        sealer.remove(&sealer.dir.join(names::INDEX));
    }
    state.recount_memory();
    Ok(LoadedSeal { state, sealer, markers: manifest.dropped_markers })
}

/// Returns the state of a manifest's partition, with tenants that have no data yet.
fn without_series(manifest: &Manifest) -> State {
    State {
        term: manifest.term,
        applied: manifest.index,
        sealed: manifest.index,
        next_reference: manifest.next_reference,
        windows: manifest.windows.clone(),
        tenants: manifest.tenants.keys().map(|id| (id.clone(), Tenant::default())).collect(),
        ..State::default()
    }
}

/// Loads the series and the chunk files from the index file, if it is usable.
fn load_index(
    sealer: &Sealer,
    manifest: &Manifest,
    verify: bool,
) -> Option<(State, BTreeMap<u64, Arc<SealFile>>)> {
    let path = sealer.dir.join(names::INDEX);
    sealer.disk.stat(&path).ok()?;
    let mut state = without_series(manifest);
    match index_file::read(sealer, &path, (manifest, verify), &mut state) {
        Ok(files) => Some((state, files?)),
        Err(error) => {
            let partition = sealer.partition;
            tracing::warn!(partition, %error, "failed to load the index of the last seal; rebuilding it");
            None
        }
    }
}

/// Verifies a series file. With `needs_labels`, also indexes the series that have chunks but no labels
/// yet, and restores the labels of the active released series.
fn load_series(
    sealer: &Sealer,
    (id, count): (u64, u64),
    needs_labels: bool,
    state: &mut State,
) -> Result<SeriesFile> {
    let path = sealer.dir.join(names::series(id));
    let body = names::unwrap(&*sealer.disk, &path, series_file::MAGIC)?
        .ok_or_else(|| HeadError::corrupt(&path, 0, "the file is missing"))?;
    let file = SeriesFile { id, series: count, len: body.len() as u64 + names::WRAP };
    if !needs_labels {
        return Ok(file);
    }
    let State { tenants, next_reference, .. } = state;
    let mut sorted = true;
    let decoded = series_file::decode(&body, *next_reference, |id, reference, mut stored| {
        let Some(tenant) = tenants.get_mut(id) else { return };
        let Some(series) = tenant.series.get_mut(reference) else {
            tenant.active.restore_labels(reference, || stored.labels(), tenant.max_time);
            return;
        };
        if series.labels_sealed {
            return;
        }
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
    Ok(file)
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
