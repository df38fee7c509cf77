//! Conversions between model types and `varve.v1` messages.
//!
//! Functions named after a type build the message. Functions that start with `read_` validate a
//! received message and convert it back.

use bytes::Bytes;
use tonic::Status;
use varve_model::rollup::RollupNeeds;
use varve_model::{
    Deletion, Error, ErrorKind, Exemplar, HashRange, Labels, LabelsError, MatchOp, Matcher,
    MatcherError, Metadata, MetricType, RequestMemory, TenantError, TenantId, TimeRange,
    TimeRanges,
};

use crate::{status, v1};

/// An error from converting a received message.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ConvertError {
    /// The request has no `scope` field, which specifies the tenant and time range.
    #[error("request is missing its scope field")]
    NoScope,
    /// The tenant ID is invalid.
    #[error("invalid scope: {0}")]
    Tenant(#[from] TenantError),
    /// A matcher's regular expression does not compile.
    #[error("invalid matcher: {0}")]
    Matcher(#[from] MatcherError),
    /// A matcher has an unknown operator.
    #[error("matcher for label {0:?} has unknown operator {1}")]
    Operator(String, i32),
    /// A hash range does not exist.
    #[error("invalid hash range: there is no range {index} with {bits} bits")]
    HashRange {
        /// The number of leading bits.
        bits: u32,
        /// The position of the range.
        index: u32,
    },
    /// A label set is not canonically encoded.
    #[error("invalid labels: {0}")]
    Labels(#[from] LabelsError),
}

impl ConvertError {
    /// Returns the error kind, which is always [`ErrorKind::Invalid`].
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::Invalid
    }
}

impl From<ConvertError> for Status {
    fn from(e: ConvertError) -> Self {
        status::status(e.kind(), e.to_string())
    }
}

/// Converts an error found in a peer's response. An error found in a request is converted to a
/// [`Status`] instead.
impl From<ConvertError> for Error {
    fn from(e: ConvertError) -> Self {
        Self::new(ErrorKind::Corrupt, format!("failed to decode response: {e}"))
    }
}

/// Builds the `Scope` message that restricts a request to a tenant and time range. Its list of
/// blocks is empty.
pub fn scope(tenant: &TenantId, range: TimeRange) -> v1::Scope {
    v1::Scope {
        tenant: tenant.as_str().to_owned(),
        start: range.start,
        end: range.end,
        ..v1::Scope::default()
    }
}

/// Converts a hash range to a message. The range of all hashes needs no message.
pub fn hash_range(range: HashRange) -> Option<v1::HashRange> {
    (range != HashRange::ALL).then(|| v1::HashRange { bits: range.bits(), index: range.index() })
}

/// Converts a message to a hash range. A missing message yields the range of all hashes.
///
/// # Errors
/// Fails if the range does not exist.
pub fn read_hash_range(range: Option<v1::HashRange>) -> Result<HashRange, ConvertError> {
    let v1::HashRange { bits, index } = range.unwrap_or_default();
    HashRange::new(bits, index).ok_or(ConvertError::HashRange { bits, index })
}

/// Converts time ranges to a message.
pub fn times(times: &TimeRanges) -> v1::Times {
    let (starts, ends) = times.as_slice().iter().map(|range| (range.start, range.end)).unzip();
    v1::Times { starts, ends }
}

/// Converts a message to time ranges. The ranges may be in any order.
pub fn read_times(times: &v1::Times) -> TimeRanges {
    let ranges = times.starts.iter().zip(&times.ends);
    ranges.map(|(start, end)| TimeRange::new(*start, *end)).collect()
}

/// Converts the set of rollup columns that a query needs to its protobuf message.
pub fn needs(needs: RollupNeeds) -> v1::Needs {
    let RollupNeeds { samples, changes, decreases, min, max, sum, squares, products } = needs;
    v1::Needs { samples, changes, decreases, min, max, sum, squares, products }
}

/// Converts a protobuf message to the set of rollup columns that a query needs. A missing message
/// yields the empty set.
pub fn read_needs(needs: Option<v1::Needs>) -> RollupNeeds {
    let v1::Needs { samples, changes, decreases, min, max, sum, squares, products } =
        needs.unwrap_or_default();
    RollupNeeds { samples, changes, decreases, min, max, sum, squares, products }
}

/// Returns the tenant and time range of a request.
///
/// # Errors
/// Fails if the scope is missing or its tenant ID is invalid.
pub fn read_scope(scope: Option<&v1::Scope>) -> Result<(TenantId, TimeRange), ConvertError> {
    let scope = scope.ok_or(ConvertError::NoScope)?;
    Ok((TenantId::new(&scope.tenant)?, TimeRange::new(scope.start, scope.end)))
}

/// Converts a matcher to a message.
pub fn matcher(m: &Matcher) -> v1::Matcher {
    let op = match m.op() {
        MatchOp::Equal => v1::matcher::Op::Equal,
        MatchOp::NotEqual => v1::matcher::Op::NotEqual,
        MatchOp::Regex => v1::matcher::Op::Regex,
        MatchOp::NotRegex => v1::matcher::Op::NotRegex,
    };
    v1::Matcher { op: op.into(), name: m.name().to_owned(), value: m.value().to_owned() }
}

/// Converts matchers to messages.
pub fn matchers(ms: &[Matcher]) -> Vec<v1::Matcher> {
    ms.iter().map(matcher).collect()
}

/// Validates and compiles a matcher.
///
/// # Errors
/// Fails if the operator is unknown or the pattern does not compile.
pub fn read_matcher(m: &v1::Matcher) -> Result<Matcher, ConvertError> {
    read_matcher_within(m, &RequestMemory::default())
}

/// Validates and compiles a matcher, and charges the compiled pattern to `memory`.
///
/// # Errors
/// Fails like [`read_matcher`], or if a charge fails.
pub fn read_matcher_within(
    m: &v1::Matcher,
    memory: &RequestMemory,
) -> Result<Matcher, ConvertError> {
    let op = match v1::matcher::Op::try_from(m.op) {
        Ok(v1::matcher::Op::Equal) => MatchOp::Equal,
        Ok(v1::matcher::Op::NotEqual) => MatchOp::NotEqual,
        Ok(v1::matcher::Op::Regex) => MatchOp::Regex,
        Ok(v1::matcher::Op::NotRegex) => MatchOp::NotRegex,
        Err(_) => return Err(ConvertError::Operator(m.name.clone(), m.op)),
    };
    Ok(Matcher::within(op, &m.name, &m.value, memory)?)
}

/// Validates and compiles a list of matchers.
///
/// # Errors
/// Fails if [`read_matcher`] fails for any of them.
pub fn read_matchers(ms: &[v1::Matcher]) -> Result<Vec<Matcher>, ConvertError> {
    ms.iter().map(read_matcher).collect()
}

/// Converts a deletion to a message.
pub fn deletion(d: &Deletion) -> v1::Deletion {
    let set = |all: &Vec<Matcher>| v1::MatcherSet { matchers: matchers(all) };
    let selectors = d.selectors.iter().map(set).collect();
    v1::Deletion { version: d.version, selectors, start: d.range.start, end: d.range.end }
}

/// Returns the canonical encoding of a label set.
pub fn labels(l: &Labels) -> Bytes {
    Bytes::copy_from_slice(l.as_bytes())
}

/// Validates and decodes a label set.
///
/// # Errors
/// Fails if the bytes are not a canonical encoding.
pub fn read_labels(bytes: &[u8]) -> Result<Labels, ConvertError> {
    Ok(Labels::from_bytes(bytes)?)
}

/// Converts an exemplar to a message.
pub fn exemplar(e: &Exemplar) -> v1::Exemplar {
    v1::Exemplar { labels: labels(&e.labels), value: e.value, timestamp: e.timestamp }
}

/// Converts a message to an exemplar.
///
/// # Errors
/// Fails if the labels are not canonically encoded.
pub fn read_exemplar(e: &v1::Exemplar) -> Result<Exemplar, ConvertError> {
    Ok(Exemplar { labels: read_labels(&e.labels)?, value: e.value, timestamp: e.timestamp })
}

/// Converts the metadata of a metric family to a message.
pub fn metadata(metric: &str, m: &Metadata) -> v1::MetricMetadata {
    v1::MetricMetadata {
        metric: metric.to_owned(),
        r#type: m.kind as u32,
        help: m.help.to_string(),
        unit: m.unit.to_string(),
    }
}

/// Converts a message to a metric family name and its metadata.
pub fn read_metadata(m: v1::MetricMetadata) -> (String, Metadata) {
    let kind = MetricType::from_number(i32::try_from(m.r#type).unwrap_or_default());
    (m.metric, Metadata { kind, help: m.help.into(), unit: m.unit.into() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matchers_round_trip() {
        let ops = [MatchOp::Equal, MatchOp::NotEqual, MatchOp::Regex, MatchOp::NotRegex];
        let all: Vec<Matcher> =
            ops.into_iter().map(|op| Matcher::new(op, "job", "a|b.*").unwrap()).collect();
        assert_eq!(read_matchers(&matchers(&all)), Ok(all));
    }

    #[test]
    fn invalid_messages_are_rejected() {
        assert_eq!(read_scope(None), Err(ConvertError::NoScope));
        let bad = v1::Scope { tenant: "a/b".to_owned(), ..Default::default() };
        assert!(matches!(read_scope(Some(&bad)), Err(ConvertError::Tenant(_))));
        let bad = v1::Matcher { op: 9, name: "a".to_owned(), value: String::new() };
        assert_eq!(read_matcher(&bad), Err(ConvertError::Operator("a".to_owned(), 9)));
        let bad = v1::Matcher { op: 2, name: "a".to_owned(), value: "(".to_owned() };
        assert!(matches!(read_matcher(&bad), Err(ConvertError::Matcher(_))));
        assert!(read_labels(&[5, 1]).is_err());
    }

    #[test]
    fn scopes_metadata_time_ranges_and_rollup_needs_round_trip() {
        let (tenant, range) = (TenantId::anonymous(), TimeRange::new(-5, 9));
        assert_eq!(read_scope(Some(&scope(&tenant, range))), Ok((tenant, range)));
        let m = Metadata { kind: MetricType::Summary, help: "h".into(), unit: "s".into() };
        assert_eq!(read_metadata(metadata("a", &m)), ("a".to_owned(), m));
        let expected: TimeRanges = [range, TimeRange::new(20, 30)].into_iter().collect();
        assert_eq!(read_times(&times(&expected)), expected);
        let expected = RollupNeeds { sum: true, products: true, ..RollupNeeds::default() };
        assert_eq!(read_needs(Some(needs(expected))), expected);
    }
}
