//! How names and labels are made: the settings of Prometheus' section `otlp`.

use serde::{Deserialize, Serialize};

/// How OpenTelemetry's metrics become series. Names and defaults are those of
/// Prometheus' section `otlp`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// How names are made: of `http.server.requests`
    /// `UnderscoreEscapingWithSuffixes` makes `http_server_requests_total`,
    /// `NoUTF8EscapingWithSuffixes` `http.server.requests_total`,
    /// `UnderscoreEscapingWithoutSuffixes` `http_server_requests`, and `NoTranslation`
    /// leaves it.
    pub translation_strategy: Strategy,
    /// Attributes of the resource that each of its series has as labels.
    pub promote_resource_attributes: Vec<String>,
    /// Whether all of them are labels, but for the next ones.
    pub promote_all_resource_attributes: bool,
    /// Those that are no labels when all others are.
    pub ignore_resource_attributes: Vec<String>,
    /// Whether `target_info` has `service.name`, `service.namespace` and
    /// `service.instance.id` beside `job` and `instance`, which are made of them.
    pub keep_identifying_resource_attributes: bool,
    /// Whether histograms become native ones with custom buckets.
    pub convert_histograms_to_nhcb: bool,
    /// Whether name, version, schema and attributes of the instrumentation scope are
    /// labels. Without it only metrics whose points would collide get name and version.
    pub promote_scope_metadata: bool,
    /// Whether `key` is put before labels that begin with one underscore.
    pub label_name_underscore_sanitization: bool,
    /// Whether several underscores in a label's name stay so.
    pub label_name_preserve_multiple_underscores: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            translation_strategy: Strategy::default(),
            promote_resource_attributes: Vec::new(),
            promote_all_resource_attributes: false,
            ignore_resource_attributes: Vec::new(),
            keep_identifying_resource_attributes: false,
            convert_histograms_to_nhcb: false,
            promote_scope_metadata: false,
            label_name_underscore_sanitization: true,
            label_name_preserve_multiple_underscores: true,
        }
    }
}

/// How names are made.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Strategy {
    /// `http.server.requests` → `http_server_requests_total`.
    #[default]
    UnderscoreEscapingWithSuffixes,
    /// `http.server.requests_total`
    NoUTF8EscapingWithSuffixes,
    /// `http_server_requests`
    UnderscoreEscapingWithoutSuffixes,
    /// `http.server.requests`
    NoTranslation,
}

impl Strategy {
    /// Whether names have letters, digits and underscores only.
    pub(crate) fn escapes(self) -> bool {
        matches!(
            self,
            Self::UnderscoreEscapingWithSuffixes | Self::UnderscoreEscapingWithoutSuffixes
        )
    }
}
