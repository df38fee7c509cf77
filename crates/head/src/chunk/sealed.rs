//! The compact in-memory representation of sealed chunks: one `Row` per chunk, which
//! takes about 15 bytes in the record of its series.
//!
//! Many chunks of a file have the same kind, window and cut. These attributes are stored once, in a
//! *section* of the file, and each row refers to its section. Timestamps are relative to the start
//! of the window. [`Files::chunk`] reconstructs a full [`Chunk`].

use std::sync::Arc;

use varve_model::WINDOW_MS;
use varve_model::varint::{put_varint, take_varint};

use crate::chunk::file::{SealFile, Section};
use crate::chunk::kind::Kind;
use crate::chunk::{Chunk, ChunkHeader, Data, SealedLocation};
use crate::state::windows::Windows;

/// The location and metadata of a chunk in a sealed file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Row {
    /// First (`from`) and last (`to`) timestamp, in milliseconds after the window's start.
    from: u32,
    to: u32,
    offset: u64,
    len: u32,
    /// Slot of the file in [`Files`].
    file: u16,
    /// Index of the section in the file.
    section: u16,
    count: u16,
}

/// The table of a partition's sealed files, indexed by the slot numbers that rows use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files(Vec<Option<Arc<SealFile>>>);

impl Row {
    /// Creates the row for a chunk stored at `offset`. Returns `None` if a value does not fit.
    pub(crate) fn new(
        chunk: &ChunkHeader,
        (file, section): (u16, u16),
        (offset, len): (u64, u32),
    ) -> Option<Self> {
        let start = chunk.window().checked_sub(WINDOW_MS)?;
        Some(Self {
            from: u32::try_from(chunk.min.checked_sub(start)?).ok()?,
            to: u32::try_from(chunk.max.checked_sub(start)?).ok()?,
            offset: (offset >> 48 == 0).then_some(offset)?,
            len,
            file,
            section,
            count: u16::try_from(chunk.count).ok()?,
        })
    }

    /// Appends the row as seven varints.
    #[inline]
    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let Self { from, to, offset, len, file, section, count } = *self;
        for field in [file.into(), section.into(), from, to.wrapping_sub(from), count.into(), len] {
            put_varint(out, field.into());
        }
        put_varint(out, offset);
    }

    /// Removes the result of [`Self::put`] from the front of `bytes`.
    #[inline]
    pub(crate) fn take(bytes: &mut &[u8]) -> Option<Self> {
        let mut next = || take_varint(bytes).ok();
        let (file, section, from) = (next()? as u16, next()? as u16, next()? as u32);
        let (to, count) = (from.wrapping_add(next()? as u32), next()? as u16);
        Some(Self { from, to, file, section, count, len: next()? as u32, offset: next()? })
    }

    /// Returns the slot of the chunk's file, and the position of its section in that file.
    pub(crate) fn section(&self) -> (usize, usize) {
        (self.file.into(), self.section.into())
    }

    pub(crate) fn count(&self) -> u32 {
        u32::from(self.count)
    }

    /// Returns the position of the chunk in its file.
    pub(crate) fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the encoded size in bytes.
    pub(crate) fn len(&self) -> u32 {
        self.len
    }
}

/// A builder that groups the chunks of a file into sections, one for each combination of kind,
/// window and cut.
#[derive(Debug)]
pub(crate) struct Sections {
    windows: Windows,
    keys: Vec<(Kind, i64, u64)>,
    sections: Vec<Section>,
}

impl Sections {
    /// Creates a builder that groups chunks by the cuts in `windows`.
    pub(crate) fn new(windows: Windows) -> Self {
        Self { windows, keys: Vec::new(), sections: Vec::new() }
    }

    /// Returns the section index for `chunk`, adding a section if needed. Returns `None` if there
    /// are already 65,536 other sections.
    pub(crate) fn of(&mut self, chunk: &ChunkHeader) -> Option<u16> {
        let cut =
            self.windows.cut_at(chunk.window(), chunk.last_index).map_or(u64::MAX, |c| c.index);
        let key = (chunk.kind, chunk.window(), cut);
        let at = self.keys.iter().rposition(|k| *k == key).unwrap_or(self.keys.len());
        let position = u16::try_from(at).ok()?;
        let index = chunk.last_index;
        match self.sections.get_mut(at) {
            Some(section) => section.index = section.index.max(index),
            None => {
                self.keys.push(key);
                self.sections.push(Section { kind: chunk.kind, window: chunk.window(), index });
            }
        }
        Some(position)
    }

    /// Returns all sections in index order.
    pub(crate) fn finish(self) -> Vec<Section> {
        self.sections
    }
}

impl Files {
    /// Stores a file in a slot returned by [`Files::free`].
    pub(crate) fn set(&mut self, slot: u16, file: Arc<SealFile>) {
        let at = usize::from(slot);
        if at >= self.0.len() {
            self.0.resize(at + 1, None);
        }
        self.0[at] = Some(file);
    }

    /// Drops the files for which `keep` returns `false`.
    pub(crate) fn retain(&mut self, keep: impl Fn(&SealFile) -> bool) {
        for slot in &mut self.0 {
            if slot.as_ref().is_some_and(|f| !keep(f)) {
                *slot = None;
            }
        }
    }

    /// Returns all files.
    pub(crate) fn all(&self) -> impl Iterator<Item = &SealFile> {
        self.0.iter().flatten().map(|file| &**file)
    }

    /// Returns handles to all files.
    pub(crate) fn handles(&self) -> Vec<Arc<SealFile>> {
        self.0.iter().flatten().cloned().collect()
    }

    /// Returns the first free slot, or `None` if the table is full.
    pub(crate) fn free(&self) -> Option<u16> {
        let at = self.0.iter().position(Option::is_none).unwrap_or(self.0.len());
        u16::try_from(at).ok()
    }

    /// Returns the file that a row points to.
    pub(crate) fn file(&self, row: &Row) -> Option<&Arc<SealFile>> {
        self.0.get(usize::from(row.file))?.as_ref()
    }

    /// Returns the section that a row belongs to.
    pub(crate) fn section(&self, row: &Row) -> Option<Section> {
        self.file(row)?.sections.get(usize::from(row.section)).copied()
    }

    /// Returns the kind and the first and last timestamps of a row's chunk.
    pub(crate) fn span(&self, row: &Row) -> Option<(Kind, i64, i64)> {
        let section = self.section(row)?;
        let start = section.window.saturating_sub(WINDOW_MS);
        let at = |after: u32| start.saturating_add(i64::from(after));
        Some((section.kind, at(row.from), at(row.to)))
    }

    /// Reconstructs the chunk for a row.
    pub(crate) fn chunk(&self, row: &Row) -> Option<Chunk> {
        let (kind, min, max) = self.span(row)?;
        Some(Chunk {
            kind,
            count: row.count(),
            min,
            max,
            last_index: self.section(row)?.index,
            data: Data::Sealed(SealedLocation {
                file: Arc::clone(self.file(row)?),
                offset: row.offset(),
                len: row.len,
            }),
        })
    }

    /// Returns each file with its slot.
    pub(crate) fn slots(&self) -> impl Iterator<Item = (u16, &SealFile)> {
        (0..=u16::MAX).zip(&self.0).filter_map(|(slot, file)| Some((slot, &**file.as_ref()?)))
    }
}
