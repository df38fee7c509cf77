//! Loads the series and the chunk files of a seal from its index file.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use super::frames::Frames;
use crate::Result;
use crate::chunk::file::{SealFile, Section};
use crate::chunk::kind::Kind;
use crate::chunk::sealed::Files;
use crate::codec::{DecodeError, Reader};
use crate::index::hash;
use crate::index::postings::Postings;
use crate::seal::manifest::Manifest;
use crate::seal::{Sealer, chunks, names};
use crate::series::record::Record;
use crate::state::State;
use crate::state::tenant::Tenant;
use crate::state::windows::Windows;

/// A chunk file as the header of the index file lists it.
struct ListedFile {
    slot: u16,
    id: u64,
    len: u64,
    sections: Vec<Section>,
}

/// Adds the chunk files and the series to `state`, which must have the tenants and the windows of
/// `manifest`. Returns the chunk files, or `None` if the index file belongs to another seal.
///
/// # Errors
/// Fails if the index file or a chunk file is missing or damaged. `state` must then be discarded.
pub(crate) fn read(
    sealer: &Sealer,
    path: &Path,
    (manifest, verify): (&Manifest, bool),
    state: &mut State,
) -> Result<Option<BTreeMap<u64, Arc<SealFile>>>> {
    let mut frames = Frames::open(&*sealer.disk, path)?;
    let (seal, listed) = frames.read(take_header)?;
    let mut ids: Vec<u64> = listed.iter().map(|file| file.id).collect();
    ids.sort_unstable();
    if seal != [manifest.partition.into(), manifest.term, manifest.index] || ids != manifest.chunks
    {
        return Ok(None);
    }
    let mut files = BTreeMap::new();
    for ListedFile { slot, id, len, sections } in listed {
        let path = sealer.dir.join(names::chunks(id));
        let file = chunks::open(&*sealer.disk, &path, id, verify, |_, _| Ok(()))?;
        if file.len != len {
            return Ok(None);
        }
        let file = Arc::new(SealFile { sections, ..file });
        state.files.set(slot, Arc::clone(&file));
        files.insert(id, file);
    }
    for tenant in state.tenants.values_mut() {
        let count = frames.read(|r| r.u32())? as usize;
        let mut loader = TenantLoader { tenant, pair_hashes: Vec::new(), samples: Vec::new() };
        while frames.read(|r| loader.take_pairs(r))? {}

        while loader.tenant.series.len() < count {
            frames.read(|r| loader.take_series(r, &state.files))?;
        }
        loader.tenant.fill_lookup();
        loader.count_uncut(&mut state.windows);
    }
    state.index_len = frames.offset;
    Ok(Some(files))
}

/// Reads the partition, the term and the log index of the seal, and its chunk files.
fn take_header(r: &mut Reader<'_>) -> Result<([u64; 3], Vec<ListedFile>), DecodeError> {
    let (seal, mut files) = ([r.u64()?, r.u64()?, r.u64()?], Vec::new());
    while r.remaining() > 0 {
        let at = r.fail("invalid chunk file");
        let (slot, id, len) =
            (u16::try_from(r.u64()?).map_err(|_| at.clone())?, r.u64()?, r.u64()?);
        let mut sections = Vec::new();
        for _ in 0..r.count(3)? {
            let kind = Kind::from_u8(r.u8()?).ok_or_else(|| at.clone())?;
            sections.push(Section { kind, window: r.i64()?, index: r.u64()? });
        }
        files.push(ListedFile { slot, id, len, sections });
    }
    Ok((seal, files))
}

/// The state for loading one tenant.
struct TenantLoader<'a> {
    tenant: &'a mut Tenant,
    /// The hash of each pair, indexed by pair ID.
    pair_hashes: Vec<u64>,
    /// The number of samples and exemplars in each section, indexed by file slot and section.
    samples: Vec<Vec<Option<(Section, u64)>>>,
}

impl TenantLoader<'_> {
    /// Adds the pairs of a frame. Returns whether there were any.
    fn take_pairs(&mut self, r: &mut Reader<'_>) -> Result<bool, DecodeError> {
        let has_pairs = r.remaining() > 0;
        while r.remaining() > 0 {
            let at = r.fail("label pair IDs are not in ascending order");
            let id =
                Some(r.u32()?).filter(|id| *id as usize >= self.pair_hashes.len()).ok_or(at)?;
            let hash = self.tenant.index.restore(id, r.str()?, r.str()?, Postings::take(r)?);
            self.pair_hashes.resize(id as usize, 0);
            self.pair_hashes.push(hash);
        }
        Ok(has_pairs)
    }

    /// Adds the series of a frame.
    fn take_series(&mut self, r: &mut Reader<'_>, files: &Files) -> Result<(), DecodeError> {
        let mut reference = 0u64;
        while r.remaining() > 0 {
            let invalid = r.fail("invalid series");
            reference = reference.wrapping_add(r.u64()?);
            let hash_prefix = u16::from_le_bytes([r.u8()?, r.u8()?]);
            let record = Record::from_bytes(r.bytes()?);
            let pairs = record.pairs();
            if reference <= self.tenant.index.last()
                || pairs.iter().any(|id| *id as usize >= self.pair_hashes.len())
            {
                return Err(invalid);
            }
            let newest = self.add_rows(&record, files).ok_or(invalid)?;
            let series = self.tenant.series.get_or_insert(reference);
            series.hash = hash::combine(pairs.iter().map(|id| self.pair_hashes[*id as usize]));
            (series.record, series.newest) = (record, newest);
            (series.hash_prefix, series.labels_sealed) = (hash_prefix, true);
            self.tenant.index.add_listed(reference, pairs.len());
            self.tenant.register(reference);
        }
        Ok(())
    }

    /// Counts the samples of a record, and returns the timestamp of the newest one. Returns `None` if
    /// a row refers to an unknown section.
    fn add_rows(&mut self, record: &Record, files: &Files) -> Option<i64> {
        let mut newest = i64::MIN;
        for row in record.rows() {
            let (section, (kind, _, last)) = files.section(&row).zip(files.span(&row))?;
            let (slot, at) = row.section();
            let count = item(item(&mut self.samples, slot), at).get_or_insert((section, 0));
            count.1 += u64::from(row.count());
            if kind != Kind::Exemplar {
                newest = newest.max(last);
            }
        }
        Some(newest)
    }

    fn count_uncut(self, windows: &mut Windows) {
        for (section, count) in self.samples.into_iter().flatten().flatten() {
            if windows.cut_at(section.window, section.index).is_none() {
                windows.add_uncut(section.window, count);
            }
        }
    }
}

/// Returns an item of `list`, which grows if it is too short.
fn item<T: Default>(list: &mut Vec<T>, index: usize) -> &mut T {
    if list.len() <= index {
        list.resize_with(index + 1, T::default);
    }
    &mut list[index]
}
