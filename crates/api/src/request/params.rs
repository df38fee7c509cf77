//! Typed accessors for common parameters: limits, flags, times and selectors.
//!
//! Parsing and error messages match Prometheus. The parsers of expressions and selectors return an
//! outer error if the request has too little memory, and an inner error if their input is invalid.

use std::num::{IntErrorKind, ParseIntError};
use std::str::FromStr;

use varve_model::{Error, Matcher, TimeRange};
use varve_promql::ast::Expr;
use varve_promql::parse::{
    Options, ParseError, parse_expr_within, parse_metric_selector_within, quote,
};
use varve_service::ClusterOptions;

use super::form::Form;
use super::time::{parse_admin_time, parse_time};
use crate::response::envelope::ApiError;

/// Parsed selectors, or the message for an invalid selector.
type Selectors = Result<Vec<Vec<Matcher>>, String>;

impl Form {
    /// Parses `limit`. 0 means no limit.
    pub(crate) fn limit(&self) -> Result<usize, ApiError> {
        let text = self.get("limit");
        if text.is_empty() {
            return Ok(0);
        }
        match integer(text) {
            Ok(n) => usize::try_from(n)
                .map_err(|_| ApiError::parameter("limit", "limit must be non-negative")),
            Err(message) => Err(ApiError::parameter("limit", message)),
        }
    }

    /// Parses a boolean parameter that defaults to false.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, ApiError> {
        match self.get(name) {
            "" | "false" | "0" => Ok(false),
            "true" | "1" => Ok(true),
            other => {
                let message = format!("cannot parse {} as true or false", quote(other));
                Err(ApiError::parameter(name, message))
            }
        }
    }

    /// Parses `local_history`, and the Thanos-compatible parameters `partial_response`, `dedup` and
    /// `replicaLabels[]`.
    pub(crate) fn clusters(&self) -> Result<ClusterOptions, ApiError> {
        let flag = |name: &str| {
            let text = Some(self.get(name)).filter(|text| !text.is_empty());
            text.map(parse_bool).transpose().map_err(|e| ApiError::parameter(name, e))
        };
        let labels: Vec<String> = self.all("replicaLabels[]").map(str::to_owned).collect();
        let replica_labels = match flag("dedup")? {
            Some(false) => Some(Vec::new()),
            _ => Some(labels).filter(|labels| !labels.is_empty()),
        };
        Ok(ClusterOptions {
            // Another cluster reads the omissions of the response, and applies its own strategy.
            partial_response: flag("partial_response")?.or(self.is_federated.then_some(true)),
            replica_labels,
            local_history: flag("local_history")?.unwrap_or(false),
        })
    }

    /// Parses a time parameter into milliseconds since the epoch. Returns `None` if it is missing.
    pub(crate) fn time(&self, name: &str) -> Result<Option<i64>, ApiError> {
        self.time_with(name, parse_time)
    }

    fn time_with(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<i64, String>,
    ) -> Result<Option<i64>, ApiError> {
        match self.get(name) {
            "" => Ok(None),
            text => parse(text).map(Some).map_err(|e| {
                ApiError::parameter(name, format!("invalid time value for '{name}': {e}"))
            }),
        }
    }

    /// Parses `start` and `end` into a left-open range. Returns `None` if both are missing.
    pub(crate) fn range(&self) -> Result<Option<TimeRange>, ApiError> {
        self.range_with(parse_time)
    }

    /// Parses a range like [`Self::range`], for an admin route that Prometheus does not have.
    pub(crate) fn admin_range(&self, now_ms: i64) -> Result<Option<TimeRange>, ApiError> {
        self.range_with(|text| parse_admin_time(text, now_ms))
    }

    fn range_with(
        &self,
        parse: impl Fn(&str) -> Result<i64, String>,
    ) -> Result<Option<TimeRange>, ApiError> {
        let (start, end) = (self.time_with("start", &parse)?, self.time_with("end", &parse)?);
        if start.is_none() && end.is_none() {
            return Ok(None);
        }
        let start = start.map_or(i64::MIN, |t| t.saturating_sub(1));
        Ok(Some(TimeRange { start, end: end.unwrap_or(i64::MAX) }))
    }

    /// Parses the expression in `query`.
    pub(crate) async fn expression(
        &self,
        options: &Options,
    ) -> Result<Result<Expr, ParseError>, Error> {
        self.scope.parse(|memory| parse_expr_within(self.get("query"), options, memory)).await
    }

    /// Parses all `match[]` selectors, including selectors that match every series.
    pub(crate) async fn any_selectors(&self, options: &Options) -> Result<Selectors, Error> {
        let parse = |memory: &_| {
            let all =
                self.all("match[]").map(|text| parse_metric_selector_within(text, options, memory));
            all.collect::<Result<_, _>>().map_err(|e| e.to_string())
        };
        self.scope.parse(parse).await
    }

    /// Parses all `match[]` selectors. Each must have a matcher that does not match the empty
    /// string.
    pub(crate) async fn selectors(&self, options: &Options) -> Result<Selectors, Error> {
        let empty = |s: &Vec<Matcher>| s.iter().all(Matcher::matches_empty);
        Ok(self.any_selectors(options).await?.and_then(|selectors| {
            match selectors.iter().any(empty) {
                true => Err("match[] must contain at least one non-empty matcher".to_owned()),
                false => Ok(selectors),
            }
        }))
    }
}

/// Parses an integer like Go's `strconv.Atoi`, with the same error message.
pub(crate) fn integer(text: &str) -> Result<i64, String> {
    parse_int("Atoi", text)
}

/// Parses an integer with the error message of the Go function `strconv.{function}`.
pub(crate) fn parse_int<T: FromStr<Err = ParseIntError>>(
    function: &str,
    text: &str,
) -> Result<T, String> {
    text.parse().map_err(|e: ParseIntError| {
        let reason = match e.kind() {
            IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range",
            _ => "invalid syntax",
        };
        format!("strconv.{function}: parsing {}: {reason}", quote(text))
    })
}

/// Parses an unsigned integer like Go's `strconv.ParseUint`, which rejects a sign.
pub(crate) fn unsigned(text: &str) -> Result<u64, String> {
    let bare = text.strip_prefix('+').map_or(text, |_| "");
    parse_int("ParseUint", bare).map_err(|e| e.replace("\"\"", &quote(text)))
}

/// Parses a boolean like Go's `strconv.ParseBool`, with the same error message.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false),
        _ => Err(format!("strconv.ParseBool: parsing {}: invalid syntax", quote(text))),
    }
}

/// Unescapes a label name from a path if it has the `U__` prefix.
///
/// Modeled on `UnescapeName` in Prometheus' `common/model`. A name with an invalid escape is
/// returned unchanged.
pub(crate) fn label_name(name: &str) -> String {
    let Some(escaped) = name.strip_prefix("U__") else { return name.to_owned() };
    unescape(escaped).unwrap_or_else(|| name.to_owned())
}

fn unescape(escaped: &str) -> Option<String> {
    let mut out = String::with_capacity(escaped.len());
    let mut rest = escaped;
    while let Some(at) = rest.find('_') {
        out.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('_') {
            out.push('_');
            rest = after;
            continue;
        }
        let end = rest.find('_').filter(|end| *end < 7)?;
        let digits = &rest[..end];
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        out.push(char::from_u32(u32::from_str_radix(digits, 16).ok()?)?);
        rest = &rest[end + 1..];
    }
    out.push_str(rest);
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_name_unescapes_only_valid_escapes() {
        let cases = [
            ("job", "job"),
            ("U__a_2e_b", "a.b"),
            ("U__a__b", "a_b"),
            ("U___e9__1f600_", "é\u{1f600}"),
            ("U__a_zz_", "U__a_zz_"),
            ("U__a_2e", "U__a_2e"),
            ("U__a_d800_", "U__a_d800_"),
        ];
        for (name, want) in cases {
            assert_eq!(label_name(name), want, "{name}");
        }
    }
}
