//! The binary encoding of shard requests and of the results of shards and parts:
//! a sequence of [`postcard`] values.
//!
//! The encoding is never stored, and is exchanged only between engines of the same version. Floats
//! keep their exact bits.

use serde::Serialize;
use serde::de::DeserializeOwned;
use varve_model::{Error, ErrorKind};

/// A value that can be sent between the engines that evaluate one query.
pub(crate) trait Codec: Serialize + DeserializeOwned {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out)
            .expect("the buffer can grow, and all sequences have a known length");
    }

    /// Decodes a value from the front of `input` and advances past it.
    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let (value, rest) = postcard::take_from_bytes(input).map_err(|_| malformed())?;
        *input = rest;
        Ok(value)
    }
}

impl<T: Serialize + DeserializeOwned> Codec for T {}

/// Returns the error for a message that cannot be decoded.
pub(crate) fn malformed() -> Error {
    Error::new(ErrorKind::Internal, "failed to decode a partial query: the message is malformed")
}

/// Appends `bytes`, preceded by their length.
pub(crate) fn encode_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    bytes.len().encode(out);
    out.extend_from_slice(bytes);
}

/// Decodes the output of [`encode_bytes`] without copying it.
pub(crate) fn decode_bytes<'a>(input: &mut &'a [u8]) -> Result<&'a [u8], Error> {
    let length = usize::decode(input)?;
    let (bytes, rest) = input.split_at_checked(length).ok_or_else(malformed)?;
    *input = rest;
    Ok(bytes)
}

/// Appends one float per step, with run-length encoding.
pub(crate) fn encode_steps(values: &[f64], out: &mut Vec<u8>) {
    for run in values.chunk_by(|a, b| a.to_bits() == b.to_bits()) {
        run.len().encode(out);
        run[0].encode(out);
    }
}

/// Fills `values` from the output of [`encode_steps`].
pub(crate) fn decode_steps(input: &mut &[u8], mut values: &mut [f64]) -> Result<(), Error> {
    while !values.is_empty() {
        let (length, value) = <(usize, f64)>::decode(input)?;
        let (run, rest) = values.split_at_mut_checked(length).ok_or_else(malformed)?;
        run.fill(value);
        values = rest;
    }
    Ok(())
}

/// Serde functions for an `Arc<[f64]>` field. Each decoded value has its own allocation.
pub(crate) mod shared_floats {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(values: &[f64], out: S) -> Result<S::Ok, S::Error> {
        values.serialize(out)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<[f64]>, D::Error> {
        Vec::deserialize(input).map(Arc::from)
    }
}

/// Serde functions for an `Arc<str>` field.
pub(crate) mod shared_text {
    use std::sync::Arc;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(text: &str, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(text)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<str>, D::Error> {
        String::deserialize(input).map(Arc::from)
    }
}
