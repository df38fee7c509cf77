//! Decodes the frames of a streamed remote read response from a byte stream.

use bytes::{Buf, BytesMut};
use prost::Message;
use varve_wire::prompb::v1::ChunkedReadResponse;

/// Maximum accepted frame size in bytes. Prometheus sends frames of about 1 MiB.
const MAX_FRAME: usize = 64 << 20;
/// Maximum size of a frame's varint length prefix in bytes.
const MAX_LENGTH: usize = 10;

/// A buffer of received bytes that do not yet form a complete frame.
#[derive(Debug, Default)]
pub(crate) struct Frames(BytesMut);

/// An error in the framing of a response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum FrameError {
    /// The length prefix is malformed or too large.
    #[error("frame length is malformed or exceeds {MAX_FRAME} bytes")]
    Length,
    /// The frame has a bad checksum or cannot be decoded.
    #[error("corrupt frame of {0} bytes")]
    Corrupt(usize),
    /// The response ended early.
    #[error("response ended in the middle of a frame")]
    Truncated,
}

impl Frames {
    /// Appends received bytes.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Returns the next frame, or `None` if it has not been fully received.
    pub(crate) fn next(&mut self) -> Result<Option<ChunkedReadResponse>, FrameError> {
        let Some(last) = self.0.iter().take(MAX_LENGTH).position(|byte| byte & 0x80 == 0) else {
            return if self.0.len() < MAX_LENGTH { Ok(None) } else { Err(FrameError::Length) };
        };
        let length = prost::decode_length_delimiter(&self.0[..=last]).ok();
        let length = length.filter(|length| *length <= MAX_FRAME).ok_or(FrameError::Length)?;
        let begin = last + 1 + size_of::<u32>();
        if self.0.len() < begin + length {
            return Ok(None);
        }
        self.0.advance(last + 1);
        let checksum = self.0.get_u32();
        let message = self.0.split_to(length);
        let corrupt = FrameError::Corrupt(length);
        if crc32c::crc32c(&message) != checksum {
            return Err(corrupt);
        }
        ChunkedReadResponse::decode(message).map(Some).map_err(|_| corrupt)
    }

    /// Checks that no partial frame remains at the end of the stream.
    pub(crate) fn end(&self) -> Result<(), FrameError> {
        if self.0.is_empty() { Ok(()) } else { Err(FrameError::Truncated) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use varve_wire::prompb::v1::{Chunk, ChunkedSeries};
    use varve_wire::remote_read::put_frame;

    use super::*;

    /// Decodes all frames, feeding the bytes in fragments of the given size.
    fn read(bytes: &[u8], size: usize) -> Result<Vec<ChunkedReadResponse>, FrameError> {
        let (mut frames, mut all) = (Frames::default(), Vec::new());
        for fragment in bytes.chunks(size) {
            frames.push(fragment);
            while let Some(frame) = frames.next()? {
                all.push(frame);
            }
        }
        frames.end().map(|()| all)
    }

    fn frame(data: Vec<u8>) -> ChunkedReadResponse {
        let chunk = Chunk { data, ..Chunk::default() };
        let series = ChunkedSeries { chunks: vec![chunk], ..ChunkedSeries::default() };
        ChunkedReadResponse { chunked_series: vec![series], ..ChunkedReadResponse::default() }
    }

    proptest! {
        #[test]
        fn frames_are_reassembled_from_any_fragmentation(
            data in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..300), 0..5),
            size in 1..400_usize,
            cut in 1..20_usize,
        ) {
            let (mut bytes, sent) = (Vec::new(), data.into_iter().map(frame).collect::<Vec<_>>());
            sent.iter().for_each(|frame| put_frame(frame, &mut bytes));
            prop_assert_eq!(read(&bytes, size), Ok(sent));
            if bytes.len() > cut {
                bytes.truncate(bytes.len() - cut);
                let decoded = read(&bytes, size);
                prop_assert!(decoded.is_err() || decoded.is_ok_and(|all| all.len() < 5));
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..400)) {
            let _ = read(&bytes, 7);
        }
    }
}
