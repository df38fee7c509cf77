//! A point in time in the configuration.

use serde::{Deserialize, Serialize};
use varve_model::date::parse_rfc3339_or_date;

/// A time in RFC 3339 format, such as `2026-03-01T00:00:00Z`, or a date, which means midnight UTC.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "String"))]
#[serde(try_from = "String", into = "String")]
pub struct Timestamp {
    text: String,
    ms: i64,
}

impl Timestamp {
    /// Returns the time in milliseconds since the epoch.
    pub(crate) fn ms(&self) -> i64 {
        self.ms
    }
}

impl TryFrom<String> for Timestamp {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let invalid =
            || format!("{text:?} is not an RFC 3339 time such as 2026-03-01T00:00:00Z, or a date");
        Ok(Self { ms: parse_rfc3339_or_date(&text).ok_or_else(invalid)?, text })
    }
}

impl From<Timestamp> for String {
    fn from(time: Timestamp) -> Self {
        time.text
    }
}
