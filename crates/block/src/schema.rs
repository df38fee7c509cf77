//! The file names, column names and Arrow schemas of a block. See `docs/formats/block.md`.

use std::sync::Arc;

use arrow_schema::{DataType, Field, Schema, SchemaRef};

pub(crate) const SERIES: &str = "series.parquet";
pub(crate) const LABELS: &str = "labels.parquet";
pub(crate) const SAMPLES: &str = "samples.parquet";
pub(crate) const TIMESTAMPS: &str = "timestamps.parquet";
pub(crate) const EXEMPLARS: &str = "exemplars.parquet";
pub(crate) const METADATA: &str = "metadata.parquet";
pub(crate) const ROLLUP: &str = "rollup.parquet";
pub(crate) const SUMS: &str = "sums.parquet";
pub(crate) const VECTORS: &str = "vectors.parquet";

/// The footer metadata key for page checksums. The value holds one CRC-32C for every
/// [`CHECKSUM_BLOCK`] bytes of page data, each written as 8 hexadecimal digits.
pub(crate) const CHECKSUMS_KEY: &str = "varve.crc32c";
/// The number of bytes of page data covered by one checksum. The last checksum of a file may cover
/// fewer bytes.
pub(crate) const CHECKSUM_BLOCK: u64 = 64 << 10;

/// The name prefix of the `series.parquet` columns that hold one label each.
pub(crate) const LABEL_PREFIX: &str = "l_";
/// The `series.parquet` column that holds all labels without a dedicated column.
pub(crate) const REST: &str = "rest";
/// The maximum number of label columns in `series.parquet`.
pub(crate) const MAX_LABEL_COLUMNS: usize = 100;
/// The maximum number of samples in a row. If a series has more samples in one window, they are
/// split into several rows.
pub(crate) const MAX_ROW_SAMPLES: usize = 1 << 16;
/// The maximum number of samples in a row that covers a day. It bounds the samples that a short
/// query decodes in vain.
pub(crate) const MAX_DAY_ROW_SAMPLES: usize = 1 << 13;
/// The `ts_id` value of a row that stores its own timestamps instead of referencing
/// `timestamps.parquet`.
pub(crate) const INLINE: i32 = -1;

/// Returns the schema of `series.parquet` with the given label columns.
pub(crate) fn series<S: AsRef<str>>(labels: &[S]) -> SchemaRef {
    let mut fields = vec![Field::new("series", DataType::Int64, false)];
    for name in labels {
        let column = format!("{LABEL_PREFIX}{}", name.as_ref());
        fields.push(Field::new(column, dictionary(DataType::LargeUtf8), false));
    }
    fields.push(Field::new(REST, dictionary(DataType::LargeBinary), false));
    fields.push(Field::new("row", DataType::Int64, false));
    fields.push(Field::new("rows", DataType::Int32, false));
    Arc::new(Schema::new(fields))
}

pub(crate) fn samples() -> SchemaRef {
    from_fields(&[
        ("series", DataType::Int64),
        ("window", DataType::Int64),
        ("kind", DataType::Int32),
        ("count", DataType::Int32),
        ("min_time", DataType::Int64),
        ("max_time", DataType::Int64),
        ("ts_id", DataType::Int32),
        ("ts_first", DataType::Int32),
        ("times", DataType::Binary),
        ("chunk", DataType::Binary),
        ("starts", DataType::Binary),
    ])
}

pub(crate) fn timestamps() -> SchemaRef {
    from_fields(&[("id", DataType::Int32), ("count", DataType::Int32), ("times", DataType::Binary)])
}

/// Returns the schema of `rollup.parquet`, whose rows correspond one-to-one to those in
/// `samples.parquet`.
pub(crate) fn rollup() -> SchemaRef {
    from_fields(&[
        ("series", DataType::Int64),
        ("window", DataType::Int64),
        ("count", DataType::Int32),
        ("windows", DataType::Binary),
        ("changes", DataType::Binary),
        ("min", DataType::Binary),
        ("max", DataType::Binary),
        ("sum", DataType::Binary),
        ("falls", DataType::Binary),
        ("lost", DataType::Binary),
    ])
}

/// Returns the schema of `sums.parquet`, whose rows correspond one-to-one to those in
/// `samples.parquet`.
pub(crate) fn sums() -> SchemaRef {
    from_fields(&[
        ("series", DataType::Int64),
        ("window", DataType::Int64),
        ("ages", DataType::Binary),
        ("squares", DataType::Binary),
        ("products", DataType::Binary),
        ("histograms", DataType::Binary),
    ])
}

pub(crate) fn labels() -> SchemaRef {
    from_fields(&[("name", DataType::Utf8), ("value", DataType::Utf8), ("series", DataType::Int64)])
}

pub(crate) fn exemplars() -> SchemaRef {
    from_fields(&[
        ("series", DataType::Int64),
        ("time", DataType::Int64),
        ("value", DataType::Float64),
        ("labels", DataType::Binary),
    ])
}

pub(crate) fn metadata() -> SchemaRef {
    from_fields(&[
        ("metric", DataType::Utf8),
        ("type", DataType::Utf8),
        ("help", DataType::Utf8),
        ("unit", DataType::Utf8),
    ])
}

fn dictionary(value: DataType) -> DataType {
    DataType::Dictionary(Box::new(DataType::Int32), Box::new(value))
}

fn from_fields(fields: &[(&str, DataType)]) -> SchemaRef {
    let field = |(name, kind): &(&str, DataType)| Field::new(*name, kind.clone(), false);
    Arc::new(Schema::new(fields.iter().map(field).collect::<Vec<_>>()))
}
