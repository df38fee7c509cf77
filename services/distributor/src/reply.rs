//! Builds the response to a write request.
//!
//! A request can have both failed batches and refused samples. The response then reports the
//! failure, because senders retry only after a transient failure and drop the data after any other
//! error.
//!
//! Prometheus logs only the first 1,024 bytes of a response. Each example in the message therefore
//! starts with the reason, and long descriptions and label sets are truncated.

use std::collections::BTreeSet;
use std::time::Duration;

use varve_model::promql::{is_legacy_metric_name, selector};
use varve_model::{Error, ErrorKind, METRIC_NAME, Matcher};
use varve_service::{RefusalSummary, WriteFailure, WriteResult};
use varve_wire::remote_write::{RawRequest, TenantFingerprints};

use crate::forward::Outcome;
use crate::refusal::{Refusal, Refusals};
use crate::validate::truncate;
use crate::{Reason, WriteError};

/// Maximum length of a series' formatted labels in a refusal message, in bytes.
const MAX_SERIES_BYTES: usize = 100;
/// Maximum length of a refusal's description, in bytes.
const MAX_DETAIL_BYTES: usize = 200;

/// Converts an error to a `WriteFailure`. The failure includes a retry delay if the error is caused
/// by a rate limit, an overload, an unavailable partition or a timeout.
pub(crate) fn failure(e: &WriteError, retry_after: Duration) -> WriteFailure {
    let (kind, retry_after) = match (e, e.kind()) {
        (WriteError::Rate { retry_after, .. }, kind) => (kind, Some(*retry_after)),
        (WriteError::Tenant(_), kind @ ErrorKind::Forbidden)
        | (_, kind @ (ErrorKind::TooLarge | ErrorKind::Invalid)) => (kind, None),
        (_, kind @ (ErrorKind::Unavailable | ErrorKind::Timeout)) => (kind, Some(retry_after)),
        _ => (ErrorKind::Internal, None),
    };
    WriteFailure { error: Error::new(kind, e.to_string()), retry_after }
}

/// Builds the result of a request that was forwarded.
pub(crate) fn written(
    outcome: &Outcome,
    request: &RawRequest,
    fingerprints: &TenantFingerprints,
    retry_after: Duration,
) -> WriteResult {
    let mut failure = outcome.errors.first().map(|e| failure(e, retry_after));
    // Make the failure retryable, because a retry is always safe. The exception is when all errors
    // are oversized batches, for which a retry can never succeed.
    if let Some(WriteFailure { error, .. }) = &mut failure
        && !error.kind.is_retryable()
        && outcome.errors.iter().any(|e| e.kind() != ErrorKind::TooLarge)
    {
        error.kind = ErrorKind::Internal;
    }
    let refusals = &outcome.refusals;
    WriteResult {
        samples: outcome.samples,
        histograms: outcome.histograms,
        exemplars: outcome.exemplars,
        refused: RefusalSummary {
            samples: refusals.samples(),
            duplicates: refusals.counts.get(&Reason::Duplicate).copied().unwrap_or(0),
            exemplars: refusals.exemplars(),
            message: message(refusals, request, fingerprints),
        },
        failure,
    }
}

/// Formats the refusal counts by reason, followed by an example series for the first few reasons.
fn message(refusals: &Refusals, request: &RawRequest, fingerprints: &TenantFingerprints) -> String {
    if refusals.is_empty() {
        return String::new();
    }
    let counts: Vec<String> =
        refusals.counts.iter().map(|(reason, n)| format!("{n} {}", reason.as_str())).collect();
    let ordinals: BTreeSet<u32> = refusals.examples.iter().filter_map(|r| r.ordinal).collect();
    let labels = request.labels(fingerprints, &ordinals).unwrap_or_default();
    let examples: Vec<String> = refusals
        .examples
        .iter()
        .map(|r| line(r, r.ordinal.and_then(|o| labels.get(&o)).map(Vec::as_slice)))
        .collect();
    let more = if refusals.total() > examples.len() as u64 { "; ..." } else { "" };
    let (total, counts) = (refusals.total(), counts.join(", "));
    let items = if total == 1 { "item" } else { "items" };
    format!(
        "{total} {items} permanently refused ({counts}), all others were written. Refused: {}{more}",
        examples.join("; ")
    )
}

fn line(r: &Refusal, labels: Option<&[(&str, &str)]>) -> String {
    let mut out = String::from(r.reason.as_str());
    if !r.detail.is_empty() {
        out.push_str(&format!(": {}", truncate(&r.detail, MAX_DETAIL_BYTES)));
    }
    if let Some(setting) = r.reason.setting() {
        out.push_str(&format!(" ({setting})"));
    }
    if let Some(labels) = labels {
        out.push_str(&format!(": {}", series(labels)));
    }
    if let Some(time) = r.time {
        out.push_str(&format!(" at {time}"));
    }
    out
}

/// Formats a series in PromQL syntax, truncated to `MAX_SERIES_BYTES`.
fn series(labels: &[(&str, &str)]) -> String {
    let is_prefix =
        |(name, value): &&(&str, &str)| *name == METRIC_NAME && is_legacy_metric_name(value);
    let name = labels.iter().find(is_prefix).map_or("", |(_, name)| name);
    let short = |text| truncate(text, MAX_SERIES_BYTES);
    // Each matcher has at least five bytes.
    let others = labels.iter().filter(|label| !is_prefix(label)).take(MAX_SERIES_BYTES / 5 + 1);
    let others = selector(others.map(|(name, value)| Matcher::equal(&short(name), &short(value))));
    truncate(&(truncate(name, MAX_SERIES_BYTES / 2) + &others), MAX_SERIES_BYTES)
}
