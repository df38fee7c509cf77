//! Fuzz checks for remote write requests, remote read requests and Varve's internal write batches.
//!
//! Arbitrary input must not cause a panic, and decoded batches must round-trip. The handwritten
//! request decoders must agree with the decoders that are generated from the protobuf definitions.

use prost::Message;
use varve_model::TenantId;
use varve_model::format::Data;
use varve_wire::batch::{FORM_PLAIN, WriteBatch};
use varve_wire::prompb;
use varve_wire::remote_read::ReadRequest;
use varve_wire::remote_write::TenantFingerprints;
use varve_wire::remote_write::{Budget, DecodeError, Fingerprints, RawSeries, v1, v2};

use crate::seed::{self, Seeds};

/// Maximum decoded size of a request, in bytes. Exceeding it is an expected error.
const BUDGET: usize = 16 << 20;

/// Checks that any accepted write batch round-trips. The input is decoded both unchanged and with
/// the header of an uncompressed batch prepended.
pub(crate) fn batch(bytes: &[u8]) {
    let plain = [&[Data::Batch.write_version(), FORM_PLAIN], bytes].concat();
    for bytes in [bytes, &plain] {
        if let Ok(batch) = WriteBatch::decode(bytes) {
            let decoded = WriteBatch::decode(&batch.encode()).expect("the encoded batch decodes");
            assert_eq!(decoded, batch);
        }
    }
}

/// Checks the decoder for a decompressed remote write 1.0 request.
pub(crate) fn remote_write_v1(bytes: &[u8]) {
    let handwritten = read_v1(bytes);
    if let (Ok(generated), Ok(handwritten)) = (prompb::v1::WriteRequest::decode(bytes), handwritten)
    {
        let samples = generated.timeseries.iter().map(|s| (s.samples.len(), s.histograms.len()));
        assert_eq!(handwritten, samples.collect::<Vec<_>>());
    }
}

/// Checks the decoder for a decompressed remote write 2.0 request.
pub(crate) fn remote_write_v2(bytes: &[u8]) {
    let handwritten = read_v2(bytes);
    if let (Ok(generated), Ok(handwritten)) = (prompb::v2::Request::decode(bytes), handwritten) {
        let samples = generated.timeseries.iter().map(|s| (s.samples.len(), s.histograms.len()));
        assert_eq!(handwritten, samples.collect::<Vec<_>>());
    }
}

fn fingerprints() -> TenantFingerprints {
    Fingerprints::new([0; 16]).tenant(&TenantId::anonymous())
}

/// The number of floats and histograms in each series.
type Counts = Vec<(usize, usize)>;

fn read_v1(bytes: &[u8]) -> Result<Counts, DecodeError> {
    let (mut raw, mut budget, mut counts) = (RawSeries::default(), Budget::new(BUDGET), vec![]);
    let mut reader = v1::Reader::new(bytes, fingerprints());
    while reader.next(&mut raw, &mut budget)? {
        counts.push((raw.floats.len(), raw.histograms.len()));
        let _ = raw.labels(&mut budget)?;
    }
    Ok(counts)
}

pub(crate) fn read_v2(bytes: &[u8]) -> Result<Counts, DecodeError> {
    let (mut raw, mut budget, mut counts) = (RawSeries::default(), Budget::new(BUDGET), vec![]);
    let mut reader = v2::Reader::new(bytes, fingerprints(), &mut budget)?;
    while reader.next(&mut raw, &mut budget)? {
        counts.push((raw.floats.len(), raw.histograms.len()));
        let _ = raw.labels(&mut budget)?;
    }
    Ok(counts)
}

/// Checks the decoder for a decompressed remote read request.
pub(crate) fn remote_read(bytes: &[u8]) {
    let handwritten = ReadRequest::decode(bytes, &Default::default());
    if let (Ok(generated), Ok(handwritten)) = (prompb::v1::ReadRequest::decode(bytes), handwritten)
    {
        let ends = generated.queries.iter().map(|q| q.end_timestamp_ms);
        assert!(handwritten.queries.iter().map(|q| q.range.end).eq(ends));
    }
}

pub(crate) fn batch_seeds() -> Seeds {
    seed::each([seed::batch(0).encode()])
}

pub(crate) fn remote_write_v1_seeds() -> Seeds {
    vec![prompb::request_v1(&[seed::series()]).encode_to_vec()]
}

pub(crate) fn remote_write_v2_seeds() -> Seeds {
    let mut request = prompb::RequestV2::new();
    request.push(&seed::series(), &[], None);
    vec![request.finish().encode_to_vec()]
}

pub(crate) fn remote_read_seeds() -> Seeds {
    let matcher = prompb::v1::LabelMatcher { r#type: 2, name: "a".into(), value: "b.*".into() };
    let query =
        prompb::v1::Query { end_timestamp_ms: 1000, matchers: vec![matcher], ..Default::default() };
    vec![prompb::v1::ReadRequest { queries: vec![query], ..Default::default() }.encode_to_vec()]
}
