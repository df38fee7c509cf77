//! Options for translating names and labels, equivalent to the `otlp` section of the Prometheus
//! configuration.

use serde::{Deserialize, Serialize};

/// Settings for converting OpenTelemetry metrics to series. The names and defaults match the `otlp`
/// section of the Prometheus configuration.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields, default)]
pub struct Options {
    /// Strategy for translating metric and label names. For the counter `http.server.requests`,
    /// `UnderscoreEscapingWithSuffixes` produces `http_server_requests_total`,
    /// `NoUTF8EscapingWithSuffixes` produces `http.server.requests_total`,
    /// `UnderscoreEscapingWithoutSuffixes` produces `http_server_requests`, and `NoTranslation`
    /// keeps the name unchanged.
    pub translation_strategy: Strategy,
    /// Resource attributes that are added as labels to every series of the resource.
    pub promote_resource_attributes: Vec<String>,
    /// Whether all resource attributes are added as labels, except those in
    /// `ignore_resource_attributes`.
    pub promote_all_resource_attributes: bool,
    /// Resource attributes that are not added as labels when `promote_all_resource_attributes` is
    /// enabled.
    pub ignore_resource_attributes: Vec<String>,
    /// Whether `target_info` keeps the attributes `service.name`, `service.namespace` and
    /// `service.instance.id`, in addition to the `job` and `instance` labels derived from them.
    pub keep_identifying_resource_attributes: bool,
    /// Whether explicit-bucket histograms are converted to native histograms with custom buckets.
    pub convert_histograms_to_nhcb: bool,
    /// Whether the name, version, schema URL and attributes of the instrumentation scope are added
    /// as labels. If disabled, the scope's name and version are only added to metrics whose series
    /// would otherwise collide.
    pub promote_scope_metadata: bool,
    /// Whether label names that start with a single underscore are prefixed with `key`.
    pub label_name_underscore_sanitization: bool,
    /// Whether consecutive underscores in label names are preserved instead of collapsed into one.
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

/// A strategy for translating metric and label names. The examples are for the counter
/// `http.server.requests`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub enum Strategy {
    /// Escapes special characters and adds unit and type suffixes: `http_server_requests_total`.
    #[default]
    UnderscoreEscapingWithSuffixes,
    /// Adds unit and type suffixes without escaping: `http.server.requests_total`.
    NoUTF8EscapingWithSuffixes,
    /// Escapes special characters without adding suffixes: `http_server_requests`.
    UnderscoreEscapingWithoutSuffixes,
    /// Keeps names unchanged: `http.server.requests`.
    NoTranslation,
}

impl Strategy {
    /// Returns whether the strategy replaces special characters with underscores.
    pub(crate) fn escapes(self) -> bool {
        matches!(
            self,
            Self::UnderscoreEscapingWithSuffixes | Self::UnderscoreEscapingWithoutSuffixes
        )
    }
}
