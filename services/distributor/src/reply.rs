//! The reply to a request's sender. Senders repeat what fails and may pass
//! later, and drop everything else, so a failure stands before any refusal.
//!
//! Prometheus logs the first 1,024 bytes of an answer: why something was
//! refused stands before what it was, and neither is longer than it must be.

use std::collections::BTreeSet;
use std::time::Duration;

use varve_api::{Refused, WriteFailure, Written};
use varve_model::{Error, ErrorKind};
use varve_wire::remote_write::{RawRequest, TenantFingerprints};

use crate::forward::Outcome;
use crate::refusal::{Refusal, Refusals};
use crate::validate::cut;
use crate::{Reason, WriteError};

/// How much of a series is shown, in bytes.
const SERIES: usize = 100;
/// How much is shown of why it was refused, in bytes.
const DETAIL: usize = 200;

/// Why a request was not written, and when to send it again.
pub(crate) fn failure(e: &WriteError, retry_after: Duration) -> WriteFailure {
    let (kind, retry_after) = match (e, e.kind()) {
        (WriteError::Rate { retry_after, .. }, kind) => (kind, Some(*retry_after)),
        (_, kind @ (ErrorKind::TooLarge | ErrorKind::Invalid)) => (kind, None),
        (_, kind @ (ErrorKind::Unavailable | ErrorKind::Timeout)) => (kind, Some(retry_after)),
        _ => (ErrorKind::Internal, None),
    };
    WriteFailure { error: Error::new(kind, e.to_string()), retry_after }
}

/// What became of a request that was sent on.
pub(crate) fn written(
    outcome: &Outcome,
    request: &RawRequest,
    fingerprints: &TenantFingerprints,
    retry_after: Duration,
) -> Written {
    let mut failure = outcome.errors.first().map(|e| failure(e, retry_after));
    // Nothing is lost by a retry. Only what is too large for a partition's log
    // can never be won by one.
    if let Some(WriteFailure { error, .. }) = &mut failure
        && !error.kind.is_retryable()
        && outcome.errors.iter().any(|e| e.kind() != ErrorKind::TooLarge)
    {
        error.kind = ErrorKind::Internal;
    }
    let refusals = &outcome.refusals;
    Written {
        samples: outcome.samples,
        histograms: outcome.histograms,
        exemplars: outcome.exemplars,
        refused: Refused {
            samples: refusals.samples(),
            repeated: refusals.counts.get(&Reason::Duplicate).copied().unwrap_or(0),
            exemplars: refusals.exemplars,
            message: message(refusals, request, fingerprints),
        },
        failure,
    }
}

/// How many were refused, why, and one series for each of the first reasons.
fn message(refusals: &Refusals, request: &RawRequest, fingerprints: &TenantFingerprints) -> String {
    if refusals.is_empty() {
        return String::new();
    }
    let counts: Vec<String> =
        refusals.counts.iter().map(|(reason, n)| format!("{n} {}", reason.as_str())).collect();
    let wanted: BTreeSet<u32> = refusals.first.iter().filter_map(|r| r.ordinal).collect();
    let labels = request.labels(fingerprints, &wanted).unwrap_or_default();
    let first: Vec<String> = refusals
        .first
        .iter()
        .map(|r| line(r, r.ordinal.and_then(|o| labels.get(&o)).map(Vec::as_slice)))
        .collect();
    let more = if refusals.total() > first.len() as u64 { "; ..." } else { "" };
    let (total, counts) = (refusals.total(), counts.join(", "));
    format!("{total} refused for good ({counts}), the rest is kept: {}{more}", first.join("; "))
}

fn line(r: &Refusal, labels: Option<&[(&str, &str)]>) -> String {
    let mut out = String::from(r.reason.as_str());
    if !r.detail.is_empty() {
        out.push_str(&format!(": {}", cut(&r.detail, DETAIL)));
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

/// The beginning of a series as people write it.
fn series(labels: &[(&str, &str)]) -> String {
    let (mut name, mut rest) = (String::new(), String::new());
    for (n, v) in labels {
        if *n == "__name__" {
            name = cut(v, SERIES / 2).escape_debug().to_string();
        } else if rest.len() < SERIES {
            let comma = if rest.is_empty() { "" } else { "," };
            let label = format!("{comma}{}={:?}", cut(n, SERIES).escape_debug(), cut(v, SERIES));
            rest.push_str(&label);
        }
    }
    cut(&format!("{name}{{{rest}}}"), SERIES)
}
