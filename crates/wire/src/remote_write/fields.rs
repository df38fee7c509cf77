//! An iterator over the fields of one protobuf message.
//!
//! Callers skip unknown fields. A known field with the wrong wire type is an error. Protobuf's
//! deprecated group wire types are also errors.

use super::DecodeError;
use crate::reader::Reader;
use varve_model::varint::VarintError;

/// A field value, by wire type.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    /// Length-delimited bytes and their offset in the request body.
    Bytes(&'a [u8], usize),
    Fixed32,
}

/// A reader for the fields of one message.
pub(crate) struct Fields<'a> {
    reader: Reader<'a>,
    message: &'static str,
}

/// One field of a message.
pub(crate) struct Field<'a> {
    pub(crate) number: u32,
    pub(crate) value: Value<'a>,
    /// The offset of the field's tag in the request body.
    pub(crate) at: usize,
    message: &'static str,
}

impl<'a> Fields<'a> {
    /// Creates a reader for the message in `bytes`, which starts at offset `base` of the body.
    /// `message` names it in errors.
    pub(crate) fn new(bytes: &'a [u8], base: usize, message: &'static str) -> Self {
        Self { reader: Reader::new(bytes, base), message }
    }

    /// Returns the offset just after the last field that was read.
    pub(crate) fn position(&self) -> usize {
        self.reader.position()
    }

    /// Skips consecutive length-delimited fields that have the field `number` and are shorter than
    /// 128 bytes. Almost all labels are that short.
    ///
    /// `number` must be below 16. Skipping stops at any other field or at a truncated one, which is
    /// left for [`Fields::next`].
    pub(crate) fn skip_short(&mut self, number: u8) {
        let rest = self.reader.rest();
        let mut at = 0;
        while let Some(&[tag, len]) = rest.get(at..at + 2)
            && tag == number << 3 | 2
            && len < 0x80
            && at + 2 + usize::from(len) <= rest.len()
        {
            at += 2 + usize::from(len);
        }
        // This cannot fail, because the loop checked the length.
        let _ = self.reader.take(at as u64);
    }

    /// Returns the next field, or `None` at the end of the message.
    #[inline(always)]
    pub(crate) fn next(&mut self) -> Result<Option<Field<'a>>, DecodeError> {
        if self.reader.is_empty() {
            return Ok(None);
        }
        let at = self.reader.position();
        let tag = self.reader.varint().map_err(|e| self.read_error(e))?;
        let number = u32::try_from(tag >> 3).unwrap_or(0);
        if number == 0 || number > MAX_FIELD {
            return Err(self.malformed(at, "field number is out of range"));
        }
        let value = match tag & 7 {
            0 => Value::Varint(self.reader.varint().map_err(|e| self.read_error(e))?),
            1 => {
                let v = self.reader.f64().map_err(|e| self.read_error(e))?;
                Value::Fixed64(v.to_bits())
            }
            2 => {
                let n = self.reader.varint().map_err(|e| self.read_error(e))?;
                let base = self.reader.position();
                Value::Bytes(self.reader.take(n).map_err(|e| self.read_error(e))?, base)
            }
            5 => {
                self.reader.take(4).map_err(|e| self.read_error(e))?;
                Value::Fixed32
            }
            _ => return Err(self.malformed(at, "unknown wire type")),
        };
        Ok(Some(Field { number, value, at, message: self.message }))
    }

    #[cold]
    fn read_error(&self, e: VarintError) -> DecodeError {
        let reason = match e {
            VarintError::Truncated => "truncated field",
            VarintError::Overlong => "varint overflows 64 bits",
        };
        self.malformed(self.reader.position(), reason)
    }

    fn malformed(&self, at: usize, reason: &'static str) -> DecodeError {
        DecodeError::Malformed { message: self.message, at, reason }
    }
}

/// The largest valid protobuf field number.
const MAX_FIELD: u32 = (1 << 29) - 1;

impl<'a> Field<'a> {
    pub(crate) fn varint(&self) -> Result<u64, DecodeError> {
        match self.value {
            Value::Varint(v) => Ok(v),
            _ => Err(self.wrong_type()),
        }
    }

    pub(crate) fn int64(&self) -> Result<i64, DecodeError> {
        self.varint().map(|v| v as i64)
    }

    pub(crate) fn int32(&self) -> Result<i32, DecodeError> {
        self.varint().map(|v| v as i32)
    }

    pub(crate) fn sint32(&self) -> Result<i32, DecodeError> {
        self.varint().map(|v| unzigzag32(v as u32))
    }

    pub(crate) fn double(&self) -> Result<f64, DecodeError> {
        match self.value {
            Value::Fixed64(v) => Ok(f64::from_bits(v)),
            _ => Err(self.wrong_type()),
        }
    }

    pub(crate) fn bytes(&self) -> Result<(&'a [u8], usize), DecodeError> {
        match self.value {
            Value::Bytes(b, base) => Ok((b, base)),
            _ => Err(self.wrong_type()),
        }
    }

    /// Calls `visit` for each varint of a packed or unpacked repeated field.
    pub(crate) fn varints(
        &self,
        mut visit: impl FnMut(u64) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        match self.value {
            Value::Varint(v) => visit(v),
            Value::Bytes(bytes, base) => {
                let mut r = Reader::new(bytes, base);
                while !r.is_empty() {
                    let v = r.varint().map_err(|_| DecodeError::Malformed {
                        message: self.message,
                        at: r.position(),
                        reason: "packed varint is truncated or too long",
                    })?;
                    visit(v)?;
                }
                Ok(())
            }
            _ => Err(self.wrong_type()),
        }
    }

    /// Appends the doubles of a packed or unpacked repeated field to `out`. Calls `charge` with
    /// their size in bytes before allocating.
    pub(crate) fn doubles(
        &self,
        out: &mut Vec<f64>,
        charge: impl FnOnce(usize) -> Result<(), DecodeError>,
    ) -> Result<(), DecodeError> {
        match self.value {
            Value::Fixed64(v) => {
                charge(8)?;
                out.push(f64::from_bits(v));
                Ok(())
            }
            Value::Bytes(bytes, base) => {
                charge(bytes.len())?;
                let (words, rest) = bytes.as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(DecodeError::Malformed {
                        message: self.message,
                        at: base + bytes.len(),
                        reason: "packed doubles are truncated",
                    });
                }
                out.extend(words.iter().map(|w| f64::from_bits(u64::from_le_bytes(*w))));
                Ok(())
            }
            _ => Err(self.wrong_type()),
        }
    }

    #[cold]
    fn wrong_type(&self) -> DecodeError {
        let reason = "field has the wrong wire type";
        DecodeError::Malformed { message: self.message, at: self.at, reason }
    }
}

/// Decodes a zigzag-encoded 32-bit integer.
pub(crate) fn unzigzag32(v: u32) -> i32 {
    (v >> 1) as i32 ^ -((v & 1) as i32)
}
