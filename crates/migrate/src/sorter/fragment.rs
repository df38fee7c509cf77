//! The items that the sorter orders, and their encoding in its temporary files.

use varve_block::{ChunkKind, EncodedChunk};
use varve_model::Labels;
use varve_model::varint::{put_varint, put_zigzag, take_varint, unzigzag};
use varve_tsdb::{Chunk, Encoding};

/// A subset of the chunks of one series.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Fragment<C = EncodedChunk> {
    /// The primary sort key, such as the end of the day that contains the samples.
    pub(crate) part: i64,
    pub(crate) labels: Labels,
    /// The number of the replica that the samples come from.
    pub(crate) replica: u32,
    pub(crate) chunks: Vec<C>,
}

/// A chunk that the sorter can move without decoding its samples.
pub(crate) trait Payload: Sized {
    /// Returns the memory usage in bytes.
    fn memory(&self) -> usize;

    /// Appends the encoding used in run files.
    fn put(&self, out: &mut Vec<u8>);

    /// Reads one chunk from the start of `bytes`.
    fn take(bytes: &mut &[u8]) -> Option<Self>;
}

impl<C: Payload> Fragment<C> {
    pub(super) fn memory(&self) -> usize {
        let chunks: usize = self.chunks.iter().map(C::memory).sum();
        size_of::<Self>() + self.labels.memory() + chunks
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_zigzag(out, self.part);
        put_varint(out, self.replica.into());
        put_bytes(out, self.labels.as_bytes());
        self.chunks.iter().for_each(|chunk| chunk.put(out));
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let bytes = &mut bytes;
        let part = take_signed(bytes)?;
        let replica = take_varint(bytes).ok()? as u32;
        let labels = Labels::from_bytes(take_bytes(bytes)?).ok()?;
        let mut chunks = Vec::new();
        while !bytes.is_empty() {
            chunks.push(C::take(bytes)?);
        }
        Some(Self { part, labels, replica, chunks })
    }
}

impl Payload for EncodedChunk {
    fn memory(&self) -> usize {
        Self::memory(self)
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.kind as u8);
        put_zigzag(out, self.min_time);
        put_zigzag(out, self.max_time);
        put_varint(out, self.count.into());
        for bytes in [&self.times, &self.values, &self.starts] {
            put_bytes(out, bytes);
        }
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        let is_float = *bytes.split_off_first()? == 0;
        Some(Self {
            kind: if is_float { ChunkKind::Float } else { ChunkKind::Histogram },
            min_time: take_signed(bytes)?,
            max_time: take_signed(bytes)?,
            count: take_varint(bytes).ok()? as u32,
            times: take_bytes(bytes)?.to_vec().into(),
            values: take_bytes(bytes)?.to_vec().into(),
            starts: take_bytes(bytes)?.to_vec().into(),
            time_mask: Default::default(),
        })
    }
}

impl Payload for Chunk {
    fn memory(&self) -> usize {
        // A growing list of chunks has spare capacity.
        2 * size_of::<Self>() + self.data.capacity()
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.encoding as u8);
        put_zigzag(out, self.min_time);
        put_zigzag(out, self.max_time);
        put_bytes(out, &self.data);
    }

    fn take(bytes: &mut &[u8]) -> Option<Self> {
        Some(Self {
            encoding: Encoding::from_number((*bytes.split_off_first()?).into())?,
            min_time: take_signed(bytes)?,
            max_time: take_signed(bytes)?,
            data: take_bytes(bytes)?.to_vec(),
        })
    }
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn take_signed(bytes: &mut &[u8]) -> Option<i64> {
    take_varint(bytes).ok().map(unzigzag)
}

fn take_bytes<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let len = take_varint(bytes).ok()? as usize;
    bytes.split_off(..len)
}
