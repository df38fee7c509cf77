//! The messages of `/api/v1/execute`, with which a cluster has another Varve cluster evaluate parts
//! of a query. Only clusters with the same engine fingerprint exchange these messages.
//!
//! The request is a form with the query text and the parts as JSON. The response is a
//! [`ExecuteReport`] and the length of the outputs, followed by the outputs in one zstd frame.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use varve_model::rollup::Resolutions;
use varve_model::{Error, ErrorKind, Omissions};
use varve_promql::engine::Query;
use varve_promql::source::{MemoryBudget, Reservation, SourceLabel};
use varve_promql::value::QueryOutput;

use crate::client::{Failure, unavailable};

/// The zstd level. Higher levels barely shrink floats.
const COMPRESSION_LEVEL: i32 = 1;
/// Maximum number of member labels of a part: one for the cluster and one for the tenant.
const MAX_LABELS: usize = 2;
/// Maximum size of the name and the value of a member label, in bytes. Every series gets a copy.
const MAX_LABEL_BYTES: usize = 512;

/// The completeness and the sources of the results of a cluster.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExecuteReport {
    /// The data that the results lack. PromQL annotations belong to the outputs.
    pub omissions: Omissions,
    /// Number of blocks that were selected.
    pub blocks: u64,
    /// The resolutions of these blocks.
    pub resolutions: Resolutions,
    /// Number of steps served from the results cache, if any.
    pub cached_steps: Option<u64>,
    /// Number of shards that were evaluated.
    pub shards: u64,
}

/// Returns the form field `parts`. The text that all parts share is a separate field.
pub(crate) fn encode_parts(parts: &[Query]) -> String {
    let parts: Vec<_> =
        parts.iter().map(|part| Query { text: Arc::default(), ..part.clone() }).collect();
    serde_json::to_string(&parts).expect("a query has no maps with non-string keys")
}

/// Parses the form field `parts` of a request for the query `text`.
///
/// # Errors
/// Fails with `Invalid` if the field is malformed.
pub fn decode_parts(text: &str, field: &str) -> Result<Vec<Query>, Error> {
    let invalid = |cause: &dyn std::fmt::Display| {
        Error::invalid(format!("invalid parameter \"parts\": {cause}"))
    };
    let mut parts: Vec<Query> = serde_json::from_str(field).map_err(|e| invalid(&e))?;
    let is_valid = |part: &Query| part.part.is_some() && part.step_ms >= 0 && part.steps() > 0;
    if parts.is_empty() || !parts.iter().all(is_valid) {
        return Err(invalid(&"each of one or more parts needs a subexpression and a step"));
    }
    if !parts.iter().flat_map(|part| &part.part).all(|part| are_valid(&part.labels)) {
        return Err(invalid(&format!(
            "a part can have at most {MAX_LABELS} valid labels of {MAX_LABEL_BYTES} bytes each \
             (federation.label and label_value)"
        )));
    }
    let text: Arc<str> = text.into();
    parts.iter_mut().for_each(|part| part.text = Arc::clone(&text));
    Ok(parts)
}

/// Returns whether a cluster can have configured `labels` for a member.
fn are_valid(labels: &[SourceLabel]) -> bool {
    let is_valid = |label: &SourceLabel| {
        let (name, value) = (label.name(), label.value());
        name.len() + value.len() <= MAX_LABEL_BYTES
            && !name.is_empty()
            && *label == SourceLabel::new(name, value)
    };
    labels.len() <= MAX_LABELS && labels.iter().all(is_valid)
}

/// The outcome of a part. Other errors fail the whole request.
#[derive(Serialize, Deserialize)]
enum PartStatus<'a> {
    /// The part succeeded, and its output follows.
    Success,
    /// The message of an [`ErrorKind::Execution`] error.
    Execution(&'a str),
    /// The message of an [`ErrorKind::RejectedLabel`] error.
    RejectedLabel(&'a str),
}

/// The response body while the parts are evaluated.
pub struct ExecuteResponse {
    /// For each part, its status and its output, if any.
    outputs: Vec<u8>,
    reserved: Reservation,
}

impl ExecuteResponse {
    /// Creates a response without outputs, whose memory is charged to `budget`.
    ///
    /// # Errors
    /// Fails if the budget is exceeded.
    pub fn new(budget: &Arc<dyn MemoryBudget>) -> Result<Self, Error> {
        Ok(Self { outputs: Vec::new(), reserved: Reservation::new(budget, 0)? })
    }

    /// Adds the result of the next part.
    ///
    /// # Errors
    /// Returns the error of the part unless the query and its series caused it. Also fails if the
    /// budget is exceeded.
    pub fn push(&mut self, part: &Query, result: Result<QueryOutput, Error>) -> Result<(), Error> {
        let status = match &result {
            Ok(_) => PartStatus::Success,
            Err(error) => match error.kind {
                ErrorKind::Execution => PartStatus::Execution(&error.message),
                ErrorKind::RejectedLabel => PartStatus::RejectedLabel(&error.message),
                _ => return Err(error.clone()),
            },
        };
        postcard::to_extend(&status, &mut self.outputs).map_err(encoding_error)?;
        result.map_or(Ok(()), |output| output.encode(part, &mut self.outputs, &mut self.reserved))
    }

    /// Returns the body and its memory reservation.
    ///
    /// # Errors
    /// Fails if the budget is exceeded.
    pub fn finish(self, report: &ExecuteReport) -> Result<(Vec<u8>, Reservation), Error> {
        let bound = zstd::zstd_safe::compress_bound(self.outputs.len());
        let reserved = Reservation::new(self.reserved.budget(), bound)?;
        let mut body = postcard::to_vec(&(report, self.outputs.len())).map_err(encoding_error)?;
        body.extend(
            zstd::bulk::compress(&self.outputs, COMPRESSION_LEVEL).map_err(encoding_error)?,
        );
        Ok((body, reserved))
    }
}

fn encoding_error(cause: impl std::fmt::Display) -> Error {
    Error::new(ErrorKind::Internal, format!("failed to encode query results: {cause}"))
}

/// The outputs of a response that have not been decoded yet.
pub(crate) struct EncodedOutputs {
    bytes: Vec<u8>,
    position: usize,
    reserved: Reservation,
}

impl EncodedOutputs {
    /// Decompresses a response body, and charges the outputs to `budget`.
    pub(crate) fn read(
        body: &[u8],
        budget: &Arc<dyn MemoryBudget>,
    ) -> Result<(ExecuteReport, Self), Failure> {
        let ((report, length), frame) = postcard::take_from_bytes(body).map_err(unavailable)?;
        let reserved = Reservation::new(budget, length)?;
        let bytes = zstd::bulk::decompress(frame, length).map_err(unavailable)?;
        Ok((report, Self { bytes, position: 0, reserved }))
    }

    /// Decodes the result of the next part. The caller must charge its memory.
    pub(crate) fn next(&mut self, part: &Query) -> Result<QueryOutput, Error> {
        let malformed = |_| Error::new(ErrorKind::Internal, "failed to decode query results");
        let (status, mut rest) =
            postcard::take_from_bytes(&self.bytes[self.position..]).map_err(malformed)?;
        let mut reserved = Reservation::new(self.reserved.budget(), 0)?;
        let result = match status {
            PartStatus::Execution(text) => Err(Error::execution(text)),
            PartStatus::RejectedLabel(text) => Err(Error::new(ErrorKind::RejectedLabel, text)),
            PartStatus::Success => QueryOutput::decode(part, &mut rest, &mut reserved),
        };
        self.position = self.bytes.len() - rest.len();
        result
    }
}

#[cfg(test)]
mod tests {
    use varve_promql::source::unlimited_budget;

    use super::*;

    #[test]
    fn error_kinds_of_parts_reach_the_requesting_cluster() {
        let (budget, part) = (unlimited_budget(), Query::instant("x", 0));
        let error = |kind| Error::new(kind, "the query memory limit of 1 bytes would be exceeded");
        let results = [
            Err(error(ErrorKind::RejectedLabel)),
            Ok(QueryOutput::default()),
            Err(error(ErrorKind::Execution)),
        ];
        let mut response = ExecuteResponse::new(&budget).unwrap();
        for result in &results {
            response.push(&part, result.clone()).unwrap();
        }
        let limit = error(ErrorKind::ExecutionLimit);
        assert_eq!(response.push(&part, Err(limit.clone())), Err(limit));

        let (body, _reserved) = response.finish(&ExecuteReport::default()).unwrap();
        let (_, mut outputs) = EncodedOutputs::read(&body, &budget).unwrap();
        for result in results {
            assert_eq!(outputs.next(&part), result);
        }
    }

    #[test]
    fn many_long_or_malformed_labels_are_rejected() {
        let label = |value: &str| SourceLabel::new("region", value);
        assert!(are_valid(&[label("eu"), SourceLabel::new("__tenant_id__", "a")]));
        let moved_to_itself = r#"{"name": "region", "value": "eu", "moved": "region"}"#;
        for labels in [
            vec![label("a"), label("b"), label("c")],
            vec![label(&"x".repeat(MAX_LABEL_BYTES))],
            vec![SourceLabel::new("", "eu")],
            vec![serde_json::from_str(moved_to_itself).unwrap()],
        ] {
            assert!(!are_valid(&labels), "{labels:?}");
        }
    }
}
