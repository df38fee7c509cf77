//! Loads the last seal when a partition is opened.
//!
//! Files that the manifest does not list are left over from an interrupted seal and are deleted.
//! Any corruption fails the load with the file name and offset.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;
use std::sync::Arc;

use varve_disk::Disk;
use varve_model::TenantId;

use crate::file::SealFile;
use crate::ha_dedup::Writer;
use crate::kind::Kind;
use crate::seal::chunks::{self, TenantRows};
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

/// The sealed chunks of one series.
#[derive(Debug)]
struct LoadedSeries {
    rows: Vec<Row>,
    newest: i64,
    writer: Writer,
}

/// Loaded series by tenant and reference.
type LoadedTenants = BTreeMap<TenantId, HashMap<u64, LoadedSeries>>;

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
    let mut manifest = Manifest::decode(&body).map_err(names::malformed(&path, 8))?;
    if manifest.partition != partition {
        let detail =
            format!("manifest belongs to partition {}, expected {partition}", manifest.partition);
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    (state.term, state.applied, state.sealed) = (manifest.term, manifest.index, manifest.index);
    state.next_reference = manifest.next_reference;
    state.windows = manifest.windows;
    state.manifest_len = body.len() as u64 + names::WRAP;

    let mut loaded = LoadedTenants::new();
    // Load the files in the order they were written, because a merged chunk replaces chunks in
    // earlier files.
    manifest.chunks.sort_unstable();
    for id in &manifest.chunks {
        let path = sealer.dir.join(names::chunks(*id));
        let (file, rows) = chunks::open(&*sealer.disk, &path, *id, verify)?;
        sealer.chunks.insert(*id, load_chunk_file(&mut state, file, rows, &mut loaded)?);
    }
    for (id, stored) in manifest.tenants {
        for (reference, newest) in stored.newest {
            if let Some(series) = loaded.get_mut(&id).and_then(|f| f.get_mut(&reference)) {
                series.newest = newest;
            }
        }
        for (reference, series) in loaded.get_mut(&id).into_iter().flatten() {
            series.writer = stored.writers.get(*reference);
        }
        let mut tenant = Tenant::default();
        (tenant.max_time, tenant.out_of_order) = (stored.max_time, stored.out_of_order);
        (tenant.metadata, tenant.released_at) = (stored.metadata, stored.released_at);
        tenant.released_cuts = stored.released_cuts;
        state.tenants.insert(id, tenant);
    }
    for (id, count) in &manifest.series {
        let file = load_series(&sealer, *id, *count, &mut state, &mut loaded)?;
        state.series_len += file.len;
        sealer.series.push(file);
    }
    if let Some((tenant, series)) = loaded.iter().find(|(_, series)| !series.is_empty()) {
        let detail = format!(
            "{} series of tenant {tenant} have chunks but are in no series file",
            series.len()
        );
        return Err(HeadError::corrupt(&path, 8, detail));
    }
    remove_orphans(&sealer)?;
    state.memory_after_seal = state.memory();
    Ok(LoadedSeal { state, sealer })
}

/// Adds a chunk file to the partition's file table, and adds the file's chunks to their series in
/// `loaded`.
///
/// Chunks of released cuts are skipped. A merged chunk replaces the chunks that it was merged from.
fn load_chunk_file(
    state: &mut State,
    mut file: SealFile,
    tenants: Vec<TenantRows>,
    loaded: &mut LoadedTenants,
) -> Result<Arc<SealFile>> {
    let State { files, windows, .. } = state;
    let fail = |path, offset, detail: &str| HeadError::corrupt(path, offset, detail);
    let slot = files
        .free()
        .ok_or_else(|| fail(&file.path, 0, "too many sealed files (the limit is 65,536)"))?;
    let mut sections = Sections::new(windows.clone());
    let mut merged_rows: Vec<Row> = Vec::new();
    for (tenant, series) in tenants {
        let tenant_series = loaded.entry(tenant).or_default();
        for (reference, rows) in series {
            for index_row in rows {
                let chunk = index_row.chunk();
                let section = sections.of(&chunk);
                let cut = windows.cut_at(chunk.window(), chunk.last_index);
                let cut = cut.map(|c| (c.index, c.released));
                if cut.is_some_and(|(_, released)| released) {
                    continue;
                }
                let at = (index_row.offset, index_row.len);
                let row = section.and_then(|s| Row::new(&chunk, (slot, s), at));
                let row =
                    row.ok_or_else(|| fail(&file.path, index_row.offset, "chunk is too large"))?;
                if cut.is_none() {
                    windows.add_uncut(chunk.window(), u64::from(index_row.count));
                }
                let one = tenant_series.entry(reference).or_insert(LoadedSeries {
                    rows: Vec::new(),
                    newest: i64::MIN,
                    writer: Writer::default(),
                });
                if index_row.merged {
                    let key = (chunk.kind, chunk.window(), cut.map(|(index, _)| index));
                    let replaced =
                        one.rows.extract_if(.., |r| section_key(files, windows, r) == Some(key));
                    merged_rows.extend(replaced);
                }
                if chunk.kind != Kind::Exemplar {
                    one.newest = one.newest.max(chunk.max);
                }
                one.rows.push(row);
            }
        }
    }
    for row in merged_rows {
        if let Some(section) = files.section(&row)
            && windows.cut_at(section.window, section.index).is_none()
        {
            windows.take_uncut(section.window, u64::from(row.count()));
        }
    }
    file.sections = sections.finish();
    let file = Arc::new(file);
    files.set(slot, Arc::clone(&file));
    Ok(file)
}

/// Returns the kind, the window and the cut's log index for a chunk in a file that is already
/// loaded.
fn section_key(files: &Files, windows: &Windows, row: &Row) -> Option<(Kind, i64, Option<u64>)> {
    let section = files.section(row)?;
    let cut = windows.cut_at(section.window, section.index).map(|c| c.index);
    Some((section.kind, section.window, cut))
}

/// Loads a series file and adds the series that still have chunks.
fn load_series(
    sealer: &Sealer,
    id: u64,
    count: u64,
    state: &mut State,
    loaded: &mut LoadedTenants,
) -> Result<SeriesFile> {
    let path = sealer.dir.join(names::series(id));
    let body = names::unwrap(&*sealer.disk, &path, series_file::MAGIC)?
        .ok_or_else(|| HeadError::corrupt(&path, 0, "the file is missing"))?;
    let State { tenants, next_reference, .. } = state;
    let mut sorted = true;
    let decoded = series_file::decode(&body, *next_reference, |id, reference, labels| {
        let Some(one) = loaded.get_mut(id).and_then(|f| f.remove(&reference)) else { return };
        let Some(tenant) = tenants.get_mut(id) else { return };
        sorted &= tenant.index.last() < reference;
        if !sorted {
            return;
        }
        tenant.sealed_until = tenant.sealed_until.max(one.newest);
        tenant.add(reference, &labels, |series| {
            (series.newest, series.labels_sealed) = (one.newest, true);
            (series.sealed, series.writer) = (one.rows.into(), one.writer);
        });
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
