//! Typed access to the columns of a decoded Arrow record batch.

use std::hint::black_box;
use std::ops::RangeInclusive;

use arrow_array::types::Int32Type;
use arrow_array::{
    Array, ArrayRef, BinaryArray, DictionaryArray, Int32Array, Int64Array, LargeBinaryArray,
    LargeStringArray, RecordBatch,
};
use bytes::Bytes;

use crate::{BlockError, Result};

/// Returns the named column as array type `T`.
pub(super) fn column<'a, T: 'static>(
    file: &str,
    batch: &'a RecordBatch,
    name: &str,
) -> Result<&'a T> {
    batch.column_by_name(name).and_then(|c| c.as_any().downcast_ref::<T>()).ok_or_else(|| {
        BlockError::corrupt(file, format!("column {name:?} is missing or has the wrong type"))
    })
}

pub(super) fn longs<'a>(file: &str, batch: &'a RecordBatch, name: &str) -> Result<&'a [i64]> {
    Ok(column::<Int64Array>(file, batch, name)?.values())
}

pub(super) fn ints<'a>(file: &str, batch: &'a RecordBatch, name: &str) -> Result<&'a [i32]> {
    Ok(column::<Int32Array>(file, batch, name)?.values())
}

/// Zero-copy access to the values of a binary column.
pub(super) struct Blobs<'a> {
    data: Bytes,
    offsets: &'a [i32],
}

impl<'a> Blobs<'a> {
    pub(super) fn new(file: &str, batch: &'a RecordBatch, name: &str) -> Result<Self> {
        let array = column::<BinaryArray>(file, batch, name)?;
        let data = Bytes::from_owner(array.values().clone());
        Ok(Self { data, offsets: array.value_offsets() })
    }

    pub(super) fn get(&self, i: usize) -> Bytes {
        let (from, to) = (self.offsets[i] as usize, self.offsets[i + 1] as usize);
        self.data.slice(from..to)
    }
}

/// A dictionary-encoded column: the key of each row and the dictionary values.
pub(super) struct DictionaryColumn<'a> {
    pub(super) keys: &'a [i32],
    pub(super) values: &'a ArrayRef,
    bytes: DictionaryValues<'a>,
}

enum DictionaryValues<'a> {
    Text(&'a LargeStringArray),
    Binary(&'a LargeBinaryArray),
}

impl<'a> DictionaryColumn<'a> {
    /// Like [`Self::new`], for an array whose keys have been checked before.
    pub(super) fn of_checked(file: &str, array: &'a ArrayRef) -> Result<Self> {
        let bad = || BlockError::corrupt(file, "a label column is not dictionary-encoded");
        let array: &DictionaryArray<Int32Type> = array.as_any().downcast_ref().ok_or_else(bad)?;
        if array.null_count() > 0 {
            return Err(BlockError::corrupt(file, "a label column has nulls"));
        }
        let values = array.values();
        let any = values.as_any();
        let bytes = match any.downcast_ref::<LargeStringArray>() {
            Some(text) => DictionaryValues::Text(text),
            None => DictionaryValues::Binary(any.downcast_ref().ok_or_else(bad)?),
        };
        Ok(Self { keys: array.keys().values(), values, bytes })
    }

    pub(super) fn new(file: &str, array: &'a ArrayRef) -> Result<Self> {
        let Self { keys, values, bytes } = Self::of_checked(file, array)?;
        let len = values.len();
        // Negative keys become large when cast to unsigned, so one comparison covers both bounds.
        let max_key = keys.iter().fold(0, |max_key, key| (*key as u32).max(max_key));
        if !keys.is_empty() && max_key as usize >= len {
            let detail =
                format!("key {} is out of range for a dictionary of {len} values", max_key as i32);
            return Err(BlockError::corrupt(file, detail));
        }
        Ok(Self { keys, values, bytes })
    }

    /// Returns the range from the smallest to the largest key.
    pub(super) fn span(&self) -> RangeInclusive<i32> {
        let min_key = self.keys.iter().min().copied().unwrap_or(0);
        min_key..=self.keys.iter().max().copied().unwrap_or(-1)
    }

    /// Loads the values of `keys` into the CPU cache. The loads are independent, so the CPU waits for
    /// several at once.
    pub(super) fn prefetch(&self, keys: impl Iterator<Item = i32>) {
        keys.for_each(|key| _ = black_box(self.binary(key).last().copied()));
    }

    /// Returns the string for `key`, or an empty string if the column is binary.
    pub(super) fn text(&self, key: i32) -> &'a str {
        match self.bytes {
            DictionaryValues::Text(values) => values.value(key as usize),
            DictionaryValues::Binary(_) => "",
        }
    }

    /// Returns the bytes for `key`.
    pub(super) fn binary(&self, key: i32) -> &'a [u8] {
        match self.bytes {
            DictionaryValues::Text(values) => values.value(key as usize).as_bytes(),
            DictionaryValues::Binary(values) => values.value(key as usize),
        }
    }
}
