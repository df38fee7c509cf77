//! The Thanos gRPC services and messages (`proto/thanos`), with conversions from the data model.

use varve_model::{Error, Labels, LabelsError, MatchOp, Matcher, RequestMemory};

pub use self::generated::*;
use self::label_matcher::Type;

#[allow(missing_docs, clippy::all)]
mod generated {
    tonic::include_proto!("thanos");

    pub mod info {
        tonic::include_proto!("thanos.info");
    }
}

/// The header that carries the tenant ID in Thanos requests.
pub const TENANT_HEADER: &str = "thanos-tenant";

/// A virtual label that selectors can use to include or exclude a Varve cluster.
///
/// No series has this label. In Varve's StoreAPI, it evaluates to the cluster's own value of the
/// federation label.
///
/// For example, cluster A may query cluster B directly, and also query a Thanos querier that is
/// connected to B. A then uses this label to exclude B from the results of the Thanos querier.
pub const CLUSTER_LABEL: &str = "__varve_cluster__";

/// The minimum and maximum timestamps that Thanos accepts, in milliseconds since the epoch. They
/// are in the years 0 and 9999.
pub const TIME_BOUNDS: (i64, i64) = (-62_167_219_200_000, 253_402_300_799_999);

impl From<&Matcher> for LabelMatcher {
    fn from(matcher: &Matcher) -> Self {
        let kind = match matcher.op() {
            MatchOp::Equal => Type::Eq,
            MatchOp::NotEqual => Type::Neq,
            MatchOp::Regex => Type::Re,
            MatchOp::NotRegex => Type::Nre,
        };
        let (name, value) = (matcher.name().to_owned(), matcher.value().to_owned());
        Self { r#type: kind as i32, name, value }
    }
}

impl LabelMatcher {
    /// Converts and compiles the matcher, and charges the compiled pattern to `memory`.
    ///
    /// # Errors
    /// Fails if the operator is unknown, the pattern does not compile or a charge fails.
    pub fn compile(&self, memory: &RequestMemory) -> Result<Matcher, Error> {
        let Self { r#type, name, value } = self;
        let op = match Type::try_from(*r#type) {
            Ok(Type::Eq) => MatchOp::Equal,
            Ok(Type::Neq) => MatchOp::NotEqual,
            Ok(Type::Re) => MatchOp::Regex,
            Ok(Type::Nre) => MatchOp::NotRegex,
            Err(_) => {
                let text = format!("matcher for label {name:?} has unknown type {}", r#type);
                return Err(Error::invalid(text));
            }
        };
        Matcher::within(op, name, value, memory)
            .map_err(|e| Error::invalid(format!("invalid matcher for label {name:?}: {e}")))
    }
}

/// Converts a label set to Thanos labels, sorted by name.
pub fn to_thanos_labels(labels: &Labels) -> Vec<Label> {
    let label = |(name, value): (&str, &str)| Label { name: name.into(), value: value.into() };
    labels.iter().map(label).collect()
}

/// Converts Thanos labels to a label set.
///
/// # Errors
/// Fails if a name is empty or duplicated, or a string is too long.
pub fn from_thanos_labels(labels: &[Label]) -> Result<Labels, LabelsError> {
    Labels::from_pairs(labels.iter().map(|label| (&label.name, &label.value)))
}
