//! The binary encoding of shard requests and results.
//!
//! The encoding is never stored, and is exchanged only between engines of the same version. Floats
//! keep their exact bits. Integers and lengths are varints, and a struct is the sequence of its
//! fields.

use std::sync::Arc;

use varve_model::rollup::{Resolution, Resolutions};
use varve_model::varint::{put_varint, put_zigzag, take_varint, unzigzag};
use varve_model::{Counts, Error, ErrorKind, Histogram, Labels, ResetHint, Sum};

/// A value that can be sent between the engines that evaluate one query.
pub(crate) trait Codec: Sized {
    /// Appends the value to `out`.
    fn encode(&self, out: &mut Vec<u8>);

    /// Decodes a value from the front of `input` and advances past it.
    fn decode(input: &mut &[u8]) -> Result<Self, Error>;
}

/// Implements [`Codec`] for a struct. Fields after `skip` are decoded as their default values.
macro_rules! struct_codec {
    ($type:ty { $($field:ident),+ $(; skip $($skipped:ident),+)? }) => {
        impl $crate::codec::Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                $($crate::codec::Codec::encode(&self.$field, out);)+
            }

            fn decode(input: &mut &[u8]) -> Result<Self, varve_model::Error> {
                Ok(Self {
                    $($field: $crate::codec::Codec::decode(input)?,)+
                    $($($skipped: Default::default(),)+)?
                })
            }
        }
    };
}

/// Implements [`Codec`] for an enum without fields, given all of its variants.
macro_rules! enum_codec {
    ($type:ty { $($variant:ident),+ }) => {
        impl $crate::codec::Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                let number = match self { $(Self::$variant)|+ => *self as u64 };
                $crate::codec::Codec::encode(&number, out);
            }

            fn decode(input: &mut &[u8]) -> Result<Self, varve_model::Error> {
                let number: u64 = $crate::codec::Codec::decode(input)?;
                let variant = [$(Self::$variant),+].into_iter().find(|v| *v as u64 == number);
                variant.ok_or_else($crate::codec::malformed)
            }
        }
    };
}

pub(crate) use {enum_codec, struct_codec};

/// Returns the error for a message that cannot be decoded.
pub(crate) fn malformed() -> Error {
    Error::new(ErrorKind::Internal, "failed to decode a query shard: the message is malformed")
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

impl Codec for u64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_varint(out, *self);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        take_varint(input).map_err(|_| malformed())
    }
}

impl Codec for i64 {
    fn encode(&self, out: &mut Vec<u8>) {
        put_zigzag(out, *self);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        u64::decode(input).map(unzigzag)
    }
}

/// Implements [`Codec`] for integer types through a 64-bit type.
macro_rules! integer_codec {
    ($($type:ty as $wide:ty),+) => {$(
        impl Codec for $type {
            fn encode(&self, out: &mut Vec<u8>) {
                (*self as $wide).encode(out);
            }

            fn decode(input: &mut &[u8]) -> Result<Self, Error> {
                Self::try_from(<$wide>::decode(input)?).map_err(|_| malformed())
            }
        }
    )+};
}

integer_codec!(usize as u64, u32 as u64, i32 as i64);

impl Codec for bool {
    fn encode(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        Ok(u64::decode(input)? != 0)
    }
}

impl Codec for f64 {
    fn encode(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.to_le_bytes());
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let (bytes, rest) = input.split_first_chunk().ok_or_else(malformed)?;
        *input = rest;
        Ok(Self::from_le_bytes(*bytes))
    }
}

impl Codec for String {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_bytes(self.as_bytes(), out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        Self::from_utf8(decode_bytes(input)?.to_vec()).map_err(|_| malformed())
    }
}

impl Codec for Labels {
    fn encode(&self, out: &mut Vec<u8>) {
        encode_bytes(self.as_bytes(), out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        Self::from_bytes(decode_bytes(input)?).map_err(|_| malformed())
    }
}

impl<T: Codec> Codec for Option<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        bool::decode(input)?.then(|| T::decode(input)).transpose()
    }
}

impl<T: Codec> Codec for Vec<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.len().encode(out);
        self.iter().for_each(|item| item.encode(out));
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        (0..usize::decode(input)?).map(|_| T::decode(input)).collect()
    }
}

impl<T: Codec> Codec for Box<T> {
    fn encode(&self, out: &mut Vec<u8>) {
        T::encode(self, out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        T::decode(input).map(Self::new)
    }
}

impl<A: Codec, B: Codec> Codec for (A, B) {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        Ok((A::decode(input)?, B::decode(input)?))
    }
}

impl Codec for Arc<[f64]> {
    fn encode(&self, out: &mut Vec<u8>) {
        self.to_vec().encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        Vec::<f64>::decode(input).map(Self::from)
    }
}

impl Codec for Resolutions {
    fn encode(&self, out: &mut Vec<u8>) {
        self.iter().collect::<Vec<_>>().encode(out);
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        let all = Vec::<Resolution>::decode(input)?;
        Ok(all.into_iter().fold(Self::default(), |all, one| all.union(one.into())))
    }
}

impl Codec for Counts {
    fn encode(&self, out: &mut Vec<u8>) {
        matches!(self, Self::Float { .. }).encode(out);
        match self {
            Self::Int { count, zero, positive, negative } => {
                (*count, *zero).encode(out);
                positive.encode(out);
                negative.encode(out);
            }
            Self::Float { count, zero, positive, negative } => {
                (*count, *zero).encode(out);
                positive.encode(out);
                negative.encode(out);
            }
        }
    }

    fn decode(input: &mut &[u8]) -> Result<Self, Error> {
        if bool::decode(input)? {
            let ((count, zero), (positive, negative)) = Codec::decode(input)?;
            return Ok(Self::Float { count, zero, positive, negative });
        }
        let ((count, zero), (positive, negative)) = Codec::decode(input)?;
        Ok(Self::Int { count, zero, positive, negative })
    }
}

enum_codec!(Resolution { Raw, FiveMinutes, Hour });
enum_codec!(ResetHint { Unknown, CounterReset, NotCounterReset, Gauge });
struct_codec!(Sum { sum, c });
struct_codec!(crate::ast::Span { start, end });
struct_codec!(varve_model::Span { offset, length });
struct_codec!(Histogram {
    schema,
    zero_threshold,
    sum,
    reset_hint,
    positive_spans,
    negative_spans,
    custom_bounds,
    counts
});
