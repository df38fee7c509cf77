//! The record of which HA server wrote a series. Unlike the leader's summaries, the record is part
//! of the replicated state, so it survives restarts and leader changes.

/// Number of bits in a [`ServerId`]. A [`Writer`] must fit into the padding of a series.
const ID_BITS: u32 = 23;
/// The bit of an encoded [`Writer`] that is set if the series has had more than one writer.
const SHARED: u32 = 1 << ID_BITS;

/// A short hash of an HA server's replica name. Two given names have the same ID with a probability
/// of about one in eight million.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ServerId(u32);

impl ServerId {
    /// Shortens the hash of a replica name. The result is never 0.
    pub(crate) fn of(hash: u64) -> Self {
        Self(1 + (hash % u64::from(SHARED - 1)) as u32)
    }

    /// Returns the ID with the given number, or `None` if the number is 0 or too large.
    pub(crate) fn from_u32(number: u32) -> Option<Self> {
        (1..SHARED).contains(&number).then_some(Self(number))
    }

    pub(crate) fn to_u32(self) -> u32 {
        self.0
    }
}

/// The sender of a series' newest sample, and whether that sender wrote all samples of the series.
///
/// The default describes a series that only senders without a replica label have written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Writer([u8; 3]);

impl Writer {
    /// Returns the writer of a new series.
    pub(crate) fn first(server: Option<ServerId>) -> Self {
        Self::from_u32(server.map_or(0, ServerId::to_u32))
    }

    /// Returns the HA server that wrote the newest sample, if any.
    pub(crate) fn server(self) -> Option<ServerId> {
        ServerId::from_u32(self.to_u32() & !SHARED)
    }

    /// Returns 1 if an HA server wrote the newest sample, and otherwise 0.
    #[inline]
    pub(crate) fn ha_series(self) -> u64 {
        self.server().is_some().into()
    }

    /// Returns whether another sender has written to the series since the head created it.
    pub(crate) fn is_shared(self) -> bool {
        self.to_u32() & SHARED != 0
    }

    /// Records that `server` has written samples. `is_newest` is set if they include the newest one.
    pub(crate) fn record(&mut self, server: Option<ServerId>, is_newest: bool) {
        if server != self.server() {
            let newest = if is_newest { Self::first(server) } else { *self };
            *self = Self::from_u32(newest.to_u32() | SHARED);
        }
    }

    /// Decodes the low 24 bits of `number`.
    pub(crate) fn from_u32(number: u32) -> Self {
        let [low, middle, high, _] = number.to_le_bytes();
        Self([low, middle, high])
    }

    pub(crate) fn to_u32(self) -> u32 {
        let [low, middle, high] = self.0;
        u32::from_le_bytes([low, middle, high, 0])
    }
}

/// The writers of all series of a tenant, as a seal stores them.
///
/// Each item is a series reference and a writer, sorted by reference. An item applies to all series
/// up to the next item. The series of one scrape target have adjacent references and usually the
/// same writer, so the list is short. It is empty for a tenant without HA servers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct WriterRuns(pub(crate) Vec<(u64, Writer)>);

impl WriterRuns {
    /// Records the writer of a series. References must be increasing.
    pub(crate) fn push(&mut self, reference: u64, writer: Writer) {
        if writer != self.0.last().map(|(_, writer)| *writer).unwrap_or_default() {
            self.0.push((reference, writer));
        }
    }

    /// Returns the writer of a series.
    pub(crate) fn get(&self, reference: u64) -> Writer {
        let earlier = &self.0[..self.0.partition_point(|(first, _)| *first <= reference)];
        earlier.last().map(|(_, writer)| *writer).unwrap_or_default()
    }
}
