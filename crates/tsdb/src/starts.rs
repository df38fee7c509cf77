//! The encoding of start timestamps. In a chunk, each start timestamp is stored after its sample.
//!
//! A start timestamp is stored as a difference. For the first sample, it is relative to the
//! sample's own timestamp. For later samples, it is relative to the previous sample's timestamp.
//!
//! A header byte records whether the first sample has a start timestamp. It also records the index
//! of the first sample whose start timestamp differs from the first one. Samples before that index
//! reuse the first start timestamp and take no space. From that index on, every sample stores its
//! own.

use crate::ChunkError;
use crate::bits::{BitReader, BitWriter};
use crate::varbit;

/// The header bit that is set if the first sample has a start timestamp.
const FIRST_IS_KNOWN: u8 = 0x80;
/// The largest sample index that fits in the header. From this index on, every sample stores its
/// start timestamp, even if it has not changed.
const LATEST_CHANGE: u8 = 0x7f;

/// The encoder or decoder state of the start timestamps.
#[derive(Debug, Default)]
pub(crate) struct Starts {
    header: u8,
    samples: u16,
    start: i64,
    distance: i64,
}

impl Starts {
    /// Creates a decoder for a chunk with this header byte.
    pub(crate) fn with_header(header: u8) -> Self {
        Self { header, ..Self::default() }
    }

    /// Returns the header byte, which is final once all samples are written.
    pub(crate) fn header(&self) -> u8 {
        self.header
    }

    /// Returns the index from which every sample stores its start timestamp, or 0 if there is no
    /// such index.
    fn change(&self) -> u16 {
        u16::from(self.header & LATEST_CHANGE)
    }

    /// Writes a sample's start timestamp (0 if none). `previous` is the timestamp of the previous
    /// sample.
    pub(crate) fn put(&mut self, out: &mut BitWriter, previous: i64, time: i64, start: i64) {
        let distance = previous.wrapping_sub(start);
        if self.samples == 0 {
            if start != 0 {
                out.varint(time.wrapping_sub(start));
                self.header = FIRST_IS_KNOWN;
            }
        } else if self.change() > 0 {
            varbit::put_int(out, distance.wrapping_sub(self.distance));
        } else if start != self.start || self.samples == u16::from(LATEST_CHANGE) {
            varbit::put_int(out, distance);
            self.header |= self.samples as u8;
        }
        self.samples += 1;
        (self.start, self.distance) = (start, distance);
    }

    /// Reads the start timestamp of the next sample.
    pub(crate) fn read(
        &mut self,
        bits: &mut BitReader<'_>,
        previous: i64,
        time: i64,
    ) -> Result<i64, ChunkError> {
        if self.samples == 0 {
            if self.header & FIRST_IS_KNOWN != 0 {
                self.start = time.wrapping_sub(bits.varint()?);
            }
        } else if self.change() > 0 && self.samples >= self.change() {
            let encoded = varbit::int(bits)?;
            let first = self.samples == self.change();
            self.distance = if first { encoded } else { self.distance.wrapping_add(encoded) };
            self.start = previous.wrapping_sub(self.distance);
        }
        self.samples = self.samples.saturating_add(1);
        Ok(self.start)
    }
}
