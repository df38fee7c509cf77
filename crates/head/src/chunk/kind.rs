//! The kinds of data that a chunk may hold.

use varve_block::ChunkKind;

/// The type of data in a chunk. The discriminant is the byte stored in sealed files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum Kind {
    Float = 0,
    Histogram = 1,
    Exemplar = 2,
}

impl Kind {
    /// Returns the encoding of a sealed chunk of samples.
    pub(crate) fn stored(self) -> ChunkKind {
        if self == Self::Histogram { ChunkKind::Histogram } else { ChunkKind::Float }
    }

    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        [Self::Float, Self::Histogram, Self::Exemplar].into_iter().find(|k| *k as u8 == byte)
    }
}
