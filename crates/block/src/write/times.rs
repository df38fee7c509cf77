//! Deduplicates the timestamp sequences (*vectors*) of a block.
//!
//! The series of one scrape target have the same timestamps, or a prefix or suffix of them. A
//! vector used by at least `MIN_ROWS_TO_SHARE` rows is stored once in `timestamps.parquet`. Other
//! vectors are stored inline in their rows. The writer keeps only hashes of the vectors in memory.
//!
//! Vectors copied from other blocks are recognized by their encoded bytes, so each is decoded only
//! once.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use arrow_array::{ArrayRef, BinaryArray, Int32Array};
use varve_model::varint::put_varint;
use xxhash_rust::xxh3::xxh3_128;

use super::Layout;
use super::parquet::{FileWriter, delta, properties};
use super::slices::{self, Slice};
use super::spool::{Spool, SpoolReader};
use crate::schema::{self, INLINE};
use crate::{EncodedChunk, FileMeta, Result, chunk};

/// The minimum number of rows that must use a timestamp sequence for it to be stored in the shared
/// file instead of in each row.
const MIN_ROWS_TO_SHARE: u32 = 4;
/// The row count and encoded size at which a batch is written.
const BATCH_ROWS: usize = 1024;
const BATCH_BYTES: usize = 8 << 20;

/// The read buffer size in bytes for random access to vectors.
const SEEK_BYTES: usize = 8 << 10;

/// The memory per distinct vector in bytes, including its hash table entries.
const VECTOR_BYTES: usize = 128;

/// One distinct sequence of timestamps.
pub(super) struct Vector {
    /// The offset of the encoded vector in the spool.
    pub(super) offset: u64,
    pub(super) len: u32,
    pub(super) count: u32,
    /// The number of rows that use the vector.
    pub(super) users: u32,
    pub(super) first: i64,
    pub(super) last: i64,
}

/// A temporary file that collects the distinct timestamp sequences (*vectors*) of a block and
/// numbers them.
pub(super) struct TimesSpool {
    spool: Spool,
    vectors: Vec<Vector>,
    ids: HashMap<(u128, u32), u32>,
    /// The vector number for each chunk that was copied from another block. The key is a hash of
    /// the chunk's encoded timestamps, first timestamp and sample count.
    copied: HashMap<u128, u32>,
    raw: Vec<u8>,
    encoded: Vec<u8>,
}

/// The timestamp sequences (*vectors*) of a block, after the writer has decided which ones are
/// shared.
pub(super) struct Times {
    spool: SpoolReader,
    vectors: Vec<Vector>,
    /// The location of each vector's timestamps: either the vector itself, or an offset in a longer
    /// vector.
    slices: Vec<Slice>,
    /// The row of each vector in `timestamps.parquet`, or [`INLINE`].
    ids: Vec<i32>,
    inline: Vec<u8>,
}

impl TimesSpool {
    pub(super) fn create(dir: &Path, spool: &str) -> Result<Self> {
        let spool = Spool::create(dir, spool)?;
        let (vectors, ids, copied) = (Vec::new(), HashMap::new(), HashMap::new());
        Ok(Self { spool, vectors, ids, copied, raw: Vec::new(), encoded: Vec::new() })
    }

    /// Returns the estimated memory usage in bytes.
    pub(super) fn memory(&self) -> usize {
        self.vectors.len() * VECTOR_BYTES
    }

    /// Records that a row uses the timestamps of `chunk`. Returns the number that identifies this
    /// sequence of timestamps.
    pub(super) fn add_encoded(&mut self, chunk: &EncodedChunk) -> Result<u32> {
        self.raw.clear();
        self.raw.extend_from_slice(&chunk.times);
        self.raw.extend_from_slice(&chunk.min_time.to_le_bytes());
        self.raw.extend_from_slice(&chunk.count.to_le_bytes());
        let key = xxh3_128(&self.raw);
        if let Some(&id) = self.copied.get(&key) {
            self.vectors[id as usize].users += 1;
            return Ok(id);
        }
        let mut times = Vec::new();
        chunk.view().decode_times(&mut times)?;
        let id = self.add(&times)?;
        self.copied.insert(key, id);
        Ok(id)
    }

    /// Records that a row uses `times`. Returns the number that identifies this sequence of
    /// timestamps.
    pub(super) fn add(&mut self, times: &[i64]) -> Result<u32> {
        self.raw.resize(size_of_val(times), 0);
        for (bytes, time) in self.raw.as_chunks_mut().0.iter_mut().zip(times) {
            *bytes = time.to_le_bytes();
        }
        let count = times.len() as u32;
        let key = (xxh3_128(&self.raw), count);
        if let Some(&id) = self.ids.get(&key) {
            self.vectors[id as usize].users += 1;
            return Ok(id);
        }
        self.encoded.clear();
        chunk::encode_times(times, &mut self.encoded);
        let id = self.vectors.len() as u32;
        let (first, last) = times.first().zip(times.last()).map_or((0, 0), |(f, l)| (*f, *l));
        let (offset, len) = (self.spool.len(), self.encoded.len() as u32);
        self.spool.write(&self.encoded)?;
        self.vectors.push(Vector { offset, len, count, users: 1, first, last });
        self.ids.insert(key, id);
        Ok(id)
    }

    /// Decides which vectors are shared and assigns their IDs.
    pub(super) fn finish(self) -> Result<Times> {
        let vectors = self.vectors;
        let mut spool = self.spool.read_back(SEEK_BYTES)?;
        let mut encoded = self.encoded;
        let slices = slices::find(&vectors, |v, times| {
            read(&mut spool, &vectors[v as usize], &mut encoded)?;
            Ok(chunk::decode_times(&encoded, times)?)
        })?;
        spool.rewind()?;
        let mut users = vec![0u32; vectors.len()];
        for (vector, slice) in vectors.iter().zip(&slices) {
            users[slice.whole as usize] += vector.users;
        }
        let mut next = 0;
        let number = |users: &u32| {
            if *users < MIN_ROWS_TO_SHARE {
                return INLINE;
            }
            next += 1;
            next - 1
        };
        let ids = users.iter().map(number).collect();
        Ok(Times { spool, vectors, slices, ids, inline: Vec::new() })
    }
}

fn read(spool: &mut SpoolReader, vector: &Vector, out: &mut Vec<u8>) -> Result<()> {
    spool.seek(vector.offset)?;
    spool.bytes(out, vector.len as usize)
}

/// A row's reference to its timestamps.
pub(super) struct TimesRef {
    /// The row in `timestamps.parquet`, or [`INLINE`].
    pub(super) id: i32,
    /// The index of the row's first timestamp in the shared vector.
    pub(super) first: i32,
}

impl Times {
    /// Writes the shared vectors to the file `name`. Returns `None` if there are none.
    pub(super) fn write(
        &mut self,
        dir: &Path,
        name: &'static str,
        layout: Layout,
    ) -> Result<Option<(String, FileMeta)>> {
        let shared: Vec<usize> = (0..self.ids.len()).filter(|i| self.ids[*i] != INLINE).collect();
        if shared.is_empty() {
            return Ok(None);
        }
        let p = delta(properties(layout)?, &["id", "count"])
            .set_write_batch_size(layout.page_rows.clamp(1, 64));
        let mut file = FileWriter::create(dir, name, schema::timestamps(), p.build())?;
        let mut batch: Vec<(usize, Vec<u8>)> = Vec::new();
        let mut bytes = 0;
        for i in shared {
            let mut encoded = Vec::new();
            self.read(i, &mut encoded)?;
            bytes += encoded.len();
            batch.push((i, encoded));
            if batch.len() >= BATCH_ROWS || bytes >= BATCH_BYTES {
                self.write_batch(&mut file, &mut batch)?;
                bytes = 0;
            }
        }
        self.write_batch(&mut file, &mut batch)?;
        self.spool.rewind()?;
        file.finish().map(Some)
    }

    fn write_batch(&self, file: &mut FileWriter, batch: &mut Vec<(usize, Vec<u8>)>) -> Result<()> {
        let ids = batch.iter().map(|(i, _)| self.ids[*i]);
        let counts = batch.iter().map(|(i, _)| self.vectors[*i].count as i32);
        let ids: ArrayRef = Arc::new(Int32Array::from_iter_values(ids));
        let counts: ArrayRef = Arc::new(Int32Array::from_iter_values(counts));
        let times: ArrayRef = Arc::new(BinaryArray::from_iter_values(batch.iter().map(|b| &b.1)));
        batch.clear();
        file.write(vec![ids, counts, times])
    }

    /// Returns the reference that a row stores for vector `i`. If the vector is not shared, also
    /// writes its encoded timestamps to `inline`.
    pub(super) fn resolve(&mut self, i: u32, inline: &mut Vec<u8>) -> Result<TimesRef> {
        inline.clear();
        if let Some(times_ref) = self.shared(i) {
            return Ok(times_ref);
        }
        self.read(i as usize, inline)?;
        Ok(TimesRef { id: INLINE, first: 0 })
    }

    /// Returns the reference to vector `i` if it is shared.
    pub(super) fn shared(&self, i: u32) -> Option<TimesRef> {
        let Slice { whole, from } = self.slices[i as usize];
        let id = self.ids[whole as usize];
        (id != INLINE).then_some(TimesRef { id, first: from as i32 })
    }

    /// Appends an encoded reference to vector `i` to `out`.
    ///
    /// A reference to a shared vector is three varints: its row number plus 1, the element count
    /// and the start index. A reference to an inline vector is the varint 0 and the element count,
    /// followed by the encoded integers.
    pub(super) fn encode_ref(&mut self, i: u32, out: &mut Vec<u8>) -> Result<()> {
        let mut inline = std::mem::take(&mut self.inline);
        let TimesRef { id, first } = self.resolve(i, &mut inline)?;
        put_varint(out, (i64::from(id) + 1) as u64);
        put_varint(out, self.vectors[i as usize].count.into());
        if id == INLINE {
            out.extend_from_slice(&inline);
        } else {
            put_varint(out, first as u64);
        }
        self.inline = inline;
        Ok(())
    }

    fn read(&mut self, i: usize, out: &mut Vec<u8>) -> Result<()> {
        read(&mut self.spool, &self.vectors[i], out)
    }
}
