//! The format of series files, which store the reference and labels of each series, grouped by
//! tenant.
//!
//! A label pair is written out at its first use and referenced by number afterwards. The numbers
//! are local to the file. No file is created if there are no series.

use std::io::IoSlice;
use std::path::Path;
use std::sync::Arc;

use hashbrown::HashMap;
use smallvec::SmallVec;
use varve_disk::{Disk, DiskFile};
use varve_model::format::Data;
use varve_model::{Labels, TenantId};

use super::magic::Magic;
use crate::codec::{DecodeError, Reader, put_bytes, put_u64};
use crate::index::Index;
use crate::index::dictionary::{Dictionary, Pair, PairId};
use crate::state::entry::take_tenant;
use crate::{HeadError, Result};

pub(crate) const MAGIC: Magic = Magic(b"VRVSERS", Data::SealSeries);
/// Number of bytes buffered before a write.
const WRITE_BYTES: usize = 1 << 20;
/// Reference delta that marks the end of a tenant's series.
const END: u64 = 0;
/// Exclusive upper bound on the length of label names and values.
const MAX_TEXT: usize = 1 << 24;

/// Writes a new series file.
pub(crate) struct SeriesWriter<'a> {
    disk: &'a dyn Disk,
    path: &'a Path,
    file: Option<Arc<dyn DiskFile>>,
    pending: Vec<u8>,
    written: u64,
    crc: u32,
    count: u64,
    /// The current tenant, if its ID has not been written yet. The ID is written with the tenant's
    /// first series.
    tenant: Option<TenantId>,
    last: u64,
    numbers: HashMap<PairId, u64>,
    /// The numbers of the pairs of released series, which have no IDs.
    released_numbers: HashMap<Pair, u64>,
}

impl<'a> SeriesWriter<'a> {
    pub(crate) fn new(disk: &'a dyn Disk, path: &'a Path) -> Self {
        Self {
            disk,
            path,
            file: None,
            pending: MAGIC.encode().to_vec(),
            written: 0,
            crc: 0,
            count: 0,
            tenant: None,
            last: 0,
            numbers: HashMap::new(),
            released_numbers: HashMap::new(),
        }
    }

    /// Starts a new tenant.
    pub(crate) fn tenant(&mut self, tenant: &TenantId) {
        self.end_tenant();
        self.tenant = Some(tenant.clone());
    }

    fn end_tenant(&mut self) {
        if self.count > 0 && self.tenant.is_none() {
            put_u64(&mut self.pending, END);
        }
        (self.tenant, self.last) = (None, 0);
        // Each tenant has its own dictionary, so pair numbers restart.
        self.numbers.clear();
        self.released_numbers.clear();
    }

    /// Adds a series. References must be increasing.
    pub(crate) fn push(
        &mut self,
        reference: u64,
        pairs: &[PairId],
        dictionary: &Dictionary,
    ) -> Result<()> {
        self.start_series(reference, pairs.len());
        let out = &mut self.pending;
        for id in pairs {
            let next = self.numbers.len() as u64;
            let number = *self.numbers.entry(*id).or_insert(next);
            put_u64(out, number);
            if number == next
                && let Some(pair) = dictionary.get(*id)
            {
                put_bytes(out, pair.name.as_bytes());
                put_bytes(out, pair.value.as_bytes());
            }
        }
        self.end_series()
    }

    /// Adds a released series. References must be increasing, and [`Self::tenant`] must separate these
    /// series from the series of [`Self::push`].
    pub(crate) fn push_released(&mut self, reference: u64, pairs: &[Pair]) -> Result<()> {
        self.start_series(reference, pairs.len());
        let out = &mut self.pending;
        for pair in pairs {
            let next = self.released_numbers.len() as u64;
            let number = *self.released_numbers.entry(pair.clone()).or_insert(next);
            put_u64(out, number);
            if number == next {
                put_bytes(out, pair.name.as_bytes());
                put_bytes(out, pair.value.as_bytes());
            }
        }
        self.end_series()
    }

    fn start_series(&mut self, reference: u64, labels: usize) {
        if let Some(tenant) = self.tenant.take() {
            put_bytes(&mut self.pending, tenant.as_str().as_bytes());
        }
        put_u64(&mut self.pending, reference - self.last);
        self.last = reference;
        put_u64(&mut self.pending, labels as u64);
    }

    fn end_series(&mut self) -> Result<()> {
        self.count += 1;
        if self.pending.len() >= WRITE_BYTES { self.flush() } else { Ok(()) }
    }

    /// Flushes and syncs the file. Returns the number of series and the file size. If there are no
    /// series, no file is created.
    pub(crate) fn finish(mut self) -> Result<(u64, u64)> {
        if self.count == 0 {
            return Ok((0, 0));
        }
        self.end_tenant();
        self.crc = crc32c::crc32c_append(self.crc, &self.pending);
        let crc = self.crc.to_le_bytes();
        self.pending.extend_from_slice(&crc);
        let file = self.write()?;
        file.sync_data().map_err(HeadError::io("sync", self.path))?;
        Ok((self.count, self.written))
    }

    fn flush(&mut self) -> Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, &self.pending);
        self.write().map(drop)
    }

    fn write(&mut self) -> Result<Arc<dyn DiskFile>> {
        let file = match self.file.take() {
            Some(file) => file,
            None => self.disk.create(self.path).map_err(HeadError::io("create", self.path))?,
        };
        file.write_at(self.written, &[IoSlice::new(&self.pending)])
            .map_err(HeadError::io("write", self.path))?;
        self.written += self.pending.len() as u64;
        self.pending.clear();
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }
}

/// A label pair of a series file.
struct FilePair<'a> {
    name: &'a str,
    value: &'a str,
    /// The pair's ID in the tenant's dictionary, once a loaded series has used the pair.
    id: Option<PairId>,
}

/// The labels of one series in a series file.
pub(crate) struct FileLabels<'a, 'file> {
    /// Positions in `pairs`.
    numbers: &'a [usize],
    pairs: &'a mut [FilePair<'file>],
}

impl FileLabels<'_, '_> {
    /// Builds the label set.
    pub(crate) fn labels(&self) -> Labels {
        Labels::from_sorted(
            self.numbers.iter().map(|n| (self.pairs[*n].name, self.pairs[*n].value)),
        )
    }

    /// Returns the pair IDs in the tenant's `index`. Each pair of the file is looked up only once.
    pub(crate) fn intern(&mut self, index: &mut Index) -> SmallVec<PairId, 32> {
        let id = |number: &usize| {
            let FilePair { name, value, id } = &mut self.pairs[*number];
            *id.get_or_insert_with(|| index.intern((name.as_bytes(), value.as_bytes())))
        };
        self.numbers.iter().map(id).collect()
    }
}

/// Decodes the body of a series file, calling `each` for every series. Returns the number of
/// series.
pub(crate) fn decode(
    bytes: &[u8],
    next_reference: u64,
    mut each: impl FnMut(&TenantId, u64, FileLabels<'_, '_>),
) -> std::result::Result<u64, DecodeError> {
    let mut r = Reader::new(bytes);
    let mut count = 0;
    while r.remaining() > 0 {
        let tenant = take_tenant(&mut r)?;
        let (mut pairs, mut numbers) = (Vec::new(), Vec::new());
        let mut reference = 0u64;
        loop {
            let at = r.fail("series reference is out of range");
            let step = r.u64()?;
            if step == END {
                break;
            }
            reference = reference.checked_add(step).filter(|r| *r < next_reference).ok_or(at)?;
            let at = r.fail("invalid label set");
            numbers.clear();
            for _ in 0..r.count(1)? {
                numbers.push(take_pair(&mut r, &mut pairs)?);
            }
            if !numbers.is_sorted_by(|a, b| pairs[*a].name < pairs[*b].name) {
                return Err(at);
            }
            each(&tenant, reference, FileLabels { numbers: &numbers, pairs: &mut pairs });
            count += 1;
        }
    }
    Ok(count)
}

/// Reads a pair and returns its position in `pairs`. A new pair is added to `pairs`.
fn take_pair<'a>(
    r: &mut Reader<'a>,
    pairs: &mut Vec<FilePair<'a>>,
) -> std::result::Result<usize, DecodeError> {
    let at = r.fail("label pair index is out of range");
    let number = usize::try_from(r.u64()?).ok().filter(|n| *n <= pairs.len()).ok_or(at)?;
    if number == pairs.len() {
        let at = r.fail("invalid label set");
        let (name, value) = (r.str()?, r.str()?);
        if [name, value].iter().any(|text| text.is_empty() || text.len() >= MAX_TEXT) {
            return Err(at);
        }
        pairs.push(FilePair { name, value, id: None });
    }
    Ok(number)
}
