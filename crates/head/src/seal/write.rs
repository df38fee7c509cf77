//! Writes a seal: first the chunks and new series, for a small group of series (a slice) at a time,
//! and then the manifest.
//!
//! Every file is durable before the manifest lists it. The in-memory copies of the sealed chunks
//! are then freed. Files that the manifest no longer lists are deleted once no reader holds them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockWriteGuard};
use varve_disk::Disk;
use varve_model::TenantId;
use varve_model::format::COMPACT_SERIES;
use varve_runtime::failpoint;

use crate::chunk::file::SealFile;
use crate::chunk::recode::Recoder;
use crate::seal::chunks::Writer;
use crate::seal::job::Job;
use crate::seal::manifest::{self, Manifest, TenantManifest};
use crate::seal::placement::Placement;
use crate::seal::series_file::SeriesWriter;
use crate::seal::slice::Slice;
use crate::seal::{index_file, names};
use crate::state::State;
use crate::{HeadError, Result};

/// Number of additional series that the series files may list before they are rewritten. The files
/// are rewritten when they list more than twice the number of live series plus this value. When
/// disk space is low, 0 is used instead.
const SPARE_SERIES: u64 = 1024;
/// Minimum ratio of the free disk space to the memory of a partition for writing its index file.
const FREE_SPACE_PER_INDEX: u64 = 4;

/// Writes a partition's seals and tracks its files between them.
pub(crate) struct Sealer {
    pub(super) disk: Arc<dyn Disk>,
    pub(crate) dir: PathBuf,
    pub(crate) partition: u32,
    /// Chunk files listed in the manifest.
    pub(crate) chunks: BTreeMap<u64, Arc<SealFile>>,
    /// Series files listed in the manifest.
    pub(crate) series: Vec<SeriesFile>,
    /// The next series reference at the manifest's seal. No series file has a later series.
    pub(crate) next_reference: u64,
    /// Files that the manifest no longer lists but readers may still hold.
    pub(crate) retired: Vec<Arc<SealFile>>,
    /// Files written by seals that failed while replacing the manifest, so that the manifest may or
    /// may not list them. They are deleted after the next successful seal.
    pub(crate) uncertain_files: Vec<PathBuf>,
    /// Whether disk space was low when a seal was last requested. If so, the seal does not merge
    /// chunks, and drops the labels of removed series sooner.
    pub(crate) low_space: bool,
}

/// Metadata of a series file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SeriesFile {
    pub(crate) id: u64,
    /// Number of series in the file.
    pub(crate) series: u64,
    /// File size in bytes.
    pub(crate) len: u64,
}

/// The result of writing all slices of a seal.
#[derive(Default)]
struct WrittenSlices {
    file: Option<(u16, Arc<SealFile>)>,
    placements: Vec<(TenantId, Placement)>,
    /// IDs of older files that still hold live chunks.
    retained: BTreeSet<u64>,
    /// The new series file, if any.
    series: Option<SeriesFile>,
}

/// A seal that is complete except for renaming its manifest into place.
struct PreparedSeal<'a> {
    slices: WrittenSlices,
    /// Chunk files listed in the new manifest.
    listed: BTreeMap<u64, Arc<SealFile>>,
    /// Series files listed in the new manifest.
    series: Vec<SeriesFile>,
    manifest: varve_disk::PreparedFile<'a>,
    manifest_len: u64,
}

impl Sealer {
    /// Writes a seal, frees the sealed chunks in `state`, and returns the number of bytes written.
    ///
    /// All files and the manifest are durable on return. After an error, the manifest is either the
    /// old or the new one, and is always complete. If the error occurs before the manifest is
    /// replaced, the new files are removed.
    pub(crate) fn write(&mut self, mut job: Job, state: &RwLock<State>) -> Result<u64> {
        job.sweep(state);
        job.low_space = self.low_space;
        for tenant in job.tenants.values_mut() {
            if self.low_space {
                tenant.released.clear();
            }
            tenant.released.sort_unstable();
        }
        let (term, id, next_reference) = (job.term, job.index, job.next_reference);
        let counts: Vec<_> = job.tenants.iter().map(|(id, t)| (id.clone(), t.series)).collect();
        let new = [self.dir.join(names::chunks(id)), self.dir.join(names::series(id))];
        let manifest_path = self.dir.join(names::MANIFEST);
        let prepared = self.prepare(job, state, (&new[0], &new[1]), &manifest_path);
        // Remove the files of an incomplete seal.
        let prepared = prepared.inspect_err(|_| new.iter().for_each(|path| self.remove(path)));
        let PreparedSeal { slices, listed, series, manifest, manifest_len } = prepared?;
        if let Err(error) = manifest.commit() {
            self.uncertain_files.extend(new);
            return Err(HeadError::io("write", &manifest_path)(error));
        }

        let old = std::mem::replace(&mut self.chunks, listed);
        self.retired.extend(old.into_values().filter(|f| !self.chunks.contains_key(&f.id)));
        let old = std::mem::replace(&mut self.series, series);
        self.next_reference = next_reference;
        failpoint!("seal.after-manifest", |_| Err(self.stopped("failpoint seal.after-manifest")));
        for SeriesFile { id: old, .. } in old {
            if !self.series.iter().any(|file| file.id == old) {
                self.remove(&self.dir.join(names::series(old)));
            }
        }
        std::mem::take(&mut self.uncertain_files).iter().for_each(|path| self.remove(path));
        let bytes = manifest_len
            + slices.file.as_ref().map_or(0, |(_, file)| file.len)
            + slices.series.map_or(0, |file| file.len);
        self.update_state(state, slices, (id, manifest_len));
        // The state held the replaced files open until now, so they could not be deleted earlier.
        self.remove_retired();
        let index_len = self.replace_index(state, (term, id), &counts);
        state.write().index_len = index_len;
        Ok(bytes + index_len)
    }

    /// Deletes the index file, and writes a new one if the cluster format and the free space allow it.
    /// Returns the size of the new file. A failure only slows down the next restart.
    fn replace_index(
        &self,
        state: &RwLock<State>,
        position: (u64, u64),
        counts: &[(TenantId, u64)],
    ) -> u64 {
        let path = self.dir.join(names::INDEX);
        self.remove(&path);
        let (format, memory) = {
            let state = state.read();
            (state.format, state.stats().memory)
        };
        let has_space =
            || self.disk.space(&self.dir).is_ok_and(|s| s.free / FREE_SPACE_PER_INDEX > memory);
        if format < COMPACT_SERIES || self.low_space || memory == 0 || !has_space() {
            return 0;
        }
        index_file::write(self, &path, state, (position, counts)).unwrap_or_else(|error| {
            tracing::warn!(partition = self.partition, %error, "failed to write the index of a seal; a restart will rebuild it");
            self.remove(&path);
            0
        })
    }

    /// Replaces the in-memory chunks of a durable seal with file locations. Releases the lock
    /// between slices, so that readers and the apply task are not blocked for long.
    fn update_state(
        &self,
        state: &RwLock<State>,
        slices: WrittenSlices,
        (index, manifest_len): (u64, u64),
    ) {
        if let Some((slot, file)) = slices.file {
            state.write().files.set(slot, file);
        }
        for (tenant, placement) in slices.placements {
            let mut state = state.write();
            state.apply_placement(index, &tenant, &placement);
            RwLockWriteGuard::unlock_fair(state);
        }
        let mut state = state.write();
        state.sealed = index;
        for tenant in state.tenants.values_mut() {
            tenant.unsealed = tenant.unsealed.saturating_sub(std::mem::take(&mut tenant.sealing));
        }
        state.files.retain(|file| self.chunks.contains_key(&file.id));
        state.manifest_len = manifest_len;
        state.series_len = self.series.iter().map(|file| file.len).sum();
    }

    /// Writes and syncs all files of a seal, but does not rename the manifest into place.
    fn prepare<'a>(
        &'a self,
        job: Job,
        state: &RwLock<State>,
        new: (&Path, &Path),
        manifest_path: &'a Path,
    ) -> Result<PreparedSeal<'a>> {
        let all = self.rewrites_series(&job);
        let slices = self.write_slices(&job, state, all, new)?;
        let mut series = if all { Vec::new() } else { self.series.clone() };
        series.extend(slices.series);
        // Durably remove the temporary file of an interrupted seal before reusing its name.
        // Otherwise a crash could turn the stale file into the manifest.
        let temp_path = self.dir.join(names::TEMP_MANIFEST);
        match self.disk.remove(&temp_path) {
            Err(e) if e.kind() != ErrorKind::NotFound => {
                return Err(HeadError::io("remove", &temp_path)(e));
            }
            _ => {}
        }
        self.disk.sync_dir(&self.dir).map_err(HeadError::io("sync", &self.dir))?;
        failpoint!("seal.before-manifest", |_| Err(self.stopped("failpoint seal.before-manifest")));

        let mut listed: BTreeMap<u64, Arc<SealFile>> = self.chunks.clone();
        listed.retain(|id, _| slices.retained.contains(id));
        listed.extend(slices.file.iter().map(|(_, file)| (file.id, Arc::clone(file))));
        let content = self.manifest(job, &listed, &series).encode();
        let content = names::wrap(&manifest::MAGIC.encode(), &content);
        let manifest = varve_disk::prepare_file(&*self.disk, manifest_path, &content);
        let manifest = manifest.map_err(HeadError::io("write", manifest_path))?;
        let manifest_len = content.len() as u64;
        Ok(PreparedSeal { slices, listed, series, manifest, manifest_len })
    }

    fn manifest(
        &self,
        job: Job,
        chunks: &BTreeMap<u64, Arc<SealFile>>,
        series: &[SeriesFile],
    ) -> Manifest {
        let tenants = job.tenants.into_iter().map(|(id, t)| {
            let tenant = TenantManifest {
                max_time: t.max_time,
                out_of_order: t.out_of_order,
                released_at: t.released_at,
                released_cuts: t.released_cuts,
                metadata: t.metadata,
                newest: t.newest,
                writers: t.writers,
                activity: t.activity,
            };
            (id, tenant)
        });
        Manifest {
            partition: self.partition,
            term: job.term,
            index: job.index,
            next_reference: job.next_reference,
            windows: job.windows,
            tenants: tenants.collect(),
            dropped_markers: job.dropped_markers,
            chunks: chunks.keys().copied().collect(),
            series: series.iter().map(|file| (file.id, file.series)).collect(),
        }
    }

    #[allow(dead_code, reason = "used only by failpoints, which release builds omit")]
    pub(crate) fn stopped(&self, reason: &str) -> HeadError {
        HeadError::Stopped { partition: self.partition, reason: reason.to_owned() }
    }

    /// Deletes the retired files that no reader holds.
    pub(crate) fn remove_retired(&mut self) {
        let (in_use, free): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.retired).into_iter().partition(|f| Arc::strong_count(f) > 1);
        self.retired = in_use;
        for file in free {
            self.remove(&file.path);
        }
    }

    /// Deletes a file. On failure, the file is deleted the next time the partition is opened.
    pub(super) fn remove(&self, path: &Path) {
        match self.disk.remove(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                tracing::warn!(path = %path.display(), %error, "failed to remove sealed file");
            }
            _ => {}
        }
    }

    /// Returns whether the series files should be rewritten as one file, because too many of the
    /// series in them have been removed.
    fn rewrites_series(&self, job: &Job) -> bool {
        let listed: u64 = self.series.iter().map(|file| file.series).sum();
        let live: u64 = job.tenants.values().map(|t| t.series + t.released.len() as u64).sum();
        listed > 2 * live + if job.low_space { 0 } else { SPARE_SERIES }
    }

    /// Writes the chunk and series files. Their contents are durable on return, but their directory
    /// entries are not.
    fn write_slices(
        &self,
        job: &Job,
        state: &RwLock<State>,
        all: bool,
        (chunks, series): (&Path, &Path),
    ) -> Result<WrittenSlices> {
        let mut out = WrittenSlices::default();
        let mut writer: Option<Writer<'_>> = None;
        let (mut names, mut recoder) = (SeriesWriter::new(&*self.disk, series), Recoder::default());
        for (id, tenant) in &job.tenants {
            let mut begun = false;
            names.tenant(id);
            let mut next = Some(0);
            while let Some(first) = next {
                let mut slice = Slice::capture(job, &state.read(), id, (first, all));
                next = slice.next;
                for (reference, pairs) in &slice.labels {
                    names.push(*reference, pairs, &slice.dictionary)?;
                }
                if !slice.is_empty() {
                    let writer = match &mut writer {
                        Some(writer) => writer,
                        None => writer.insert(self.create(job, chunks)?),
                    };
                    if !std::mem::replace(&mut begun, true) {
                        writer.tenant(id);
                    }
                    let labels = |reference| {
                        state
                            .read()
                            .tenants
                            .get(id)
                            .map(|t| t.labels(reference))
                            .unwrap_or_default()
                    };
                    out.placements.push((id.clone(), slice.write(writer, &mut recoder, labels)?));
                }
                out.retained.extend(slice.retained_files);
            }
            names.tenant(id);
            for (reference, hash) in &tenant.released {
                if !all && *reference < self.next_reference {
                    continue;
                }
                let pairs =
                    state.read().tenants.get(id).and_then(|t| t.active.pairs_of_released(*hash));
                if let Some(pairs) = pairs {
                    names.push_released(*reference, &pairs)?;
                }
            }
        }
        let (count, len) = names.finish()?;
        out.series = (count > 0).then_some(SeriesFile { id: job.index, series: count, len });
        if let (Some(writer), Some(slot)) = (writer, job.slot) {
            out.file = Some((slot, writer.finish(job.index)?));
        }
        Ok(out)
    }

    fn create<'a>(&self, job: &Job, path: &'a Path) -> Result<Writer<'a>> {
        let slot = job.slot.ok_or_else(|| {
            HeadError::corrupt(path, 0, "too many sealed files (the limit is 65,536)")
        })?;
        Writer::create(&*self.disk, path, slot, job.windows.clone())
    }
}
