//! Content negotiation for `/federate`. Picks the supported format that the `Accept` header prefers
//! most, and falls back to the text format.
//!
//! Prometheus also offers two human-readable protobuf text formats. Varve skips them and uses the
//! client's next choice.

use std::collections::HashMap;

use super::names::Escaping;

/// An exposition format and its escaping scheme for metric and label names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Format {
    pub(super) kind: Kind,
    pub(super) escaping: Escaping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Text format 0.0.4, which cannot represent native histograms with exponential buckets.
    Text,
    /// Length-delimited protobuf messages.
    Protobuf,
}

impl Format {
    /// Picks the format for an `Accept` header, like `NegotiateAccept` in Prometheus' `expfmt`.
    pub(super) fn negotiate(accept: &str) -> Self {
        let mut clauses: Vec<Clause<'_>> = accept.split(',').filter_map(Clause::parse).collect();
        clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
        let mut escaping = Escaping::Underscores;
        for clause in clauses {
            // A clause without an `escaping` parameter inherits the scheme of the previous clause.
            let named = clause.parameters.get("escaping").copied();
            escaping = named.and_then(Escaping::from_header).unwrap_or(escaping);
            if let Some(kind) = clause.kind() {
                return Self { kind, escaping };
            }
        }
        Self { kind: Kind::Text, escaping }
    }

    /// Returns the value of the `Content-Type` header.
    pub(super) fn content_type(self) -> String {
        let kind = match self.kind {
            Kind::Text => "text/plain; version=0.0.4; charset=utf-8",
            Kind::Protobuf => {
                "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited"
            }
        };
        format!("{kind}; escaping={}", self.escaping.as_str())
    }
}

/// One media range of an `Accept` header.
struct Clause<'a> {
    media: &'a str,
    quality: f32,
    parameters: HashMap<&'a str, &'a str>,
}

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.split(';');
        let media = parts.next().map(str::trim).filter(|media| media.contains('/'))?;
        let pairs = parts.filter_map(|pair| pair.split_once('='));
        let parameters: HashMap<&str, &str> =
            pairs.map(|(name, value)| (name.trim(), value.trim())).collect();
        let quality = parameters.get("q").map_or(1.0, |q| q.parse().unwrap_or(0.0));
        Some(Self { media, quality, parameters })
    }

    fn kind(&self) -> Option<Kind> {
        let is = |name, value| self.parameters.get(name) == Some(&value);
        match self.media {
            "text/plain" if self.parameters.get("version").is_none_or(|v| *v == "0.0.4") => {
                Some(Kind::Text)
            }
            "application/vnd.google.protobuf"
                if is("proto", "io.prometheus.client.MetricFamily")
                    && is("encoding", "delimited") =>
            {
                Some(Kind::Protobuf)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn negotiation_picks_the_most_preferred_supported_format() {
        let proto = "application/vnd.google.protobuf;proto=io.prometheus.client.MetricFamily";
        let openmetrics = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5";
        let cases = [
            ("", Kind::Text, Escaping::Underscores),
            ("*/*", Kind::Text, Escaping::Underscores),
            ("text/plain;version=0.0.4;escaping=dots", Kind::Text, Escaping::Dots),
            ("text/plain;version=1.0.0;escaping=values", Kind::Text, Escaping::Values),
            (&format!("{proto};encoding=delimited"), Kind::Protobuf, Escaping::Underscores),
            (&format!("{proto};encoding=text"), Kind::Text, Escaping::Underscores),
            (
                &format!("text/plain;q=0.3,{openmetrics},{proto};encoding=delimited;q=0.4"),
                Kind::Protobuf,
                Escaping::AllowUtf8,
            ),
            (
                &format!("{proto};encoding=delimited;q=x,text/plain;q=.1"),
                Kind::Text,
                Escaping::Underscores,
            ),
        ];
        for (accept, kind, escaping) in cases {
            assert_eq!(Format::negotiate(accept), Format { kind, escaping }, "{accept}");
        }
    }
}
