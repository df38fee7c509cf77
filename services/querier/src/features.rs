//! Prometheus feature flags (`--enable-feature`) and their effects.
//!
//! The table in this module is the only list of flags. An unknown flag is rejected with a
//! suggestion. Flags for behavior that is always enabled in Varve are accepted, so that a
//! Prometheus command line keeps working.

use serde::{Deserialize, Serialize};
use varve_promql::engine::EngineOptions;
use varve_promql::names::Names;
use varve_runtime::config::nearest;

/// The effect of a feature flag.
#[derive(Clone, Copy)]
enum FeatureEffect {
    /// The flag changes how queries are parsed or evaluated.
    Sets(fn(&mut EngineOptions)),
    /// The flag applies outside the engine, through [`Features::is_enabled`].
    External,
    /// The feature is always enabled, so the flag has no effect.
    Always,
}

/// A supported feature flag.
struct Feature {
    name: &'static str,
    effect: FeatureEffect,
}

const fn sets(name: &'static str, set: fn(&mut EngineOptions)) -> Feature {
    Feature { name, effect: FeatureEffect::Sets(set) }
}

const fn external(name: &'static str) -> Feature {
    Feature { name, effect: FeatureEffect::External }
}

const fn always(name: &'static str) -> Feature {
    Feature { name, effect: FeatureEffect::Always }
}

/// All supported flags, in alphabetical order.
static FEATURES: &[Feature] = &[
    external("auto-recording-metadata"),
    always("exemplar-storage"),
    external("metadata-default-time-range"),
    always("metadata-wal-records"),
    always("native-histograms"),
    always("ooo-native-histograms"),
    sets("promql-binop-fill-modifiers", |o| o.parse.binop_fill = true),
    sets("promql-delayed-name-removal", |o| o.delayed_name_removal = true),
    always("promql-duration-expr"),
    sets("promql-experimental-functions", |o| o.parse.experimental_functions = true),
    always("promql-extended-range-selectors"),
    sets("promql-native-histograms-as-classic", |o| o.histograms_as_classic = true),
    sets("promql-per-step-stats", |o| o.per_step_stats = true),
    sets("promql-unquoted-utf8-names", |o| o.parse.names = Names::Unicode),
    sets("query-cost", |o| o.query_cost = true),
    always("st-storage"),
    sets("type-and-unit-labels", |o| o.type_and_unit_labels = true),
    sets("use-start-timestamps", |o| o.start_timestamps = true),
];

/// Returns the names of all supported flags.
fn feature_names() -> Vec<&'static str> {
    FEATURES.iter().map(|feature| feature.name).collect()
}

/// A set of enabled features, serialized as a list of names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(extend("items" = {"enum": feature_names()})))]
#[serde(try_from = "Vec<String>", into = "Vec<&'static str>")]
pub struct Features {
    /// Sorted, unique indexes into [`FEATURES`].
    on: Vec<usize>,
}

/// The error for an unknown feature flag.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown feature {name:?}{}", self.hint())]
pub struct UnknownFeature {
    name: String,
    near: Option<&'static str>,
}

impl UnknownFeature {
    fn hint(&self) -> String {
        match (self.name.as_str(), self.near) {
            ("otlp-native-delta-ingestion" | "otlp-deltatocumulative", _) => {
                " (to accept deltas, set the tenant limit otlp_native_delta_ingestion)".to_owned()
            }
            (_, Some(near)) => format!(" (did you mean {near:?}?)"),
            (_, None) => String::new(),
        }
    }
}

impl Features {
    /// Enables a feature by name.
    ///
    /// # Errors
    /// Fails if the name is unknown. The error suggests the most similar flag.
    pub fn enable(&mut self, name: &str) -> Result<(), UnknownFeature> {
        let Some(at) = FEATURES.iter().position(|f| f.name == name) else {
            let near = nearest(name, feature_names().into_iter());
            return Err(UnknownFeature { name: name.to_owned(), near });
        };
        if let Err(position) = self.on.binary_search(&at) {
            self.on.insert(position, at);
        }
        Ok(())
    }

    /// Returns whether the flag `name` is enabled.
    pub fn is_enabled(&self, name: &str) -> bool {
        self.on.iter().any(|i| FEATURES[*i].name == name)
    }

    /// Applies the enabled features to the engine options.
    pub fn apply(&self, options: &mut EngineOptions) {
        for feature in self.on.iter().map(|i| &FEATURES[*i]) {
            match feature.effect {
                FeatureEffect::Sets(set) => {
                    set(options);
                    tracing::info!(feature = feature.name, "feature enabled");
                }
                FeatureEffect::External => {
                    tracing::info!(feature = feature.name, "feature enabled");
                }
                FeatureEffect::Always => {
                    tracing::warn!(
                        feature = feature.name,
                        "feature is always enabled, so the flag has no effect"
                    );
                }
            }
        }
    }
}

impl TryFrom<Vec<String>> for Features {
    type Error = UnknownFeature;

    fn try_from(names: Vec<String>) -> Result<Self, UnknownFeature> {
        let mut features = Self::default();
        names.iter().try_for_each(|name| features.enable(name))?;
        Ok(features)
    }
}

impl From<Features> for Vec<&'static str> {
    fn from(features: Features) -> Self {
        features.on.iter().map(|i| FEATURES[*i].name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(names: &[&str]) -> EngineOptions {
        let mut features = Features::default();
        names.iter().for_each(|n| features.enable(n).expect("the feature exists"));
        let mut options = EngineOptions::default();
        features.apply(&mut options);
        options
    }

    #[test]
    fn each_flag_sets_its_engine_option() {
        let names = Vec::from(Features { on: (0..FEATURES.len()).collect() });
        assert!(names.is_sorted(), "{names:?}");
        let all = options(&names);
        assert_eq!(all.parse, varve_promql::parse::Options::all());
        assert!(all.delayed_name_removal && all.start_timestamps);
        assert!(all.per_step_stats && all.type_and_unit_labels && all.query_cost);
        for feature in FEATURES {
            let one = format!("{:?}", options(&[feature.name]));
            let changes = one != format!("{:?}", EngineOptions::default());
            assert_eq!(
                changes,
                matches!(feature.effect, FeatureEffect::Sets(_)),
                "{}",
                feature.name
            );
        }
    }

    #[test]
    fn unknown_flag_is_rejected_with_a_suggestion() {
        let mut features = Features::default();
        let error = features.enable("promql-delayed-names-removal").expect_err("unknown feature");
        assert_eq!(
            error.to_string(),
            "unknown feature \"promql-delayed-names-removal\" (did you mean \
             \"promql-delayed-name-removal\"?)"
        );
        let error = features.enable("zzz").expect_err("unknown feature");
        assert_eq!(error.to_string(), "unknown feature \"zzz\"");
        assert_eq!(features, Features::default());
    }
}
