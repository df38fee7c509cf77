//! Evaluates recording and alerting rules as Prometheus does.
//!
//! `discovery` collects the rule groups from files, the bucket and `kubernetes`. Each group is
//! owned by one ruler of the cluster, which evaluates it in a dedicated task (`group`) at times
//! derived from its name (`schedule`). Alert state is saved in the bucket (`state`), so it survives
//! restarts and changes of owner. `docs/query/rules.md` lists the differences from Prometheus.

mod api_types;
mod backfill;
mod check;
mod config;
mod discovery;
mod for_each;
mod group;
mod kubernetes;
mod listing;
mod metrics;
mod ruler;
mod rules;
mod schedule;
mod service;
mod state;
mod storage;

pub use backfill::{BackfillHost, Backfiller};
pub use check::check;
pub use config::{Config, RuleFiles};
pub use kubernetes::{KubernetesConfig, PrometheusRuleSelector};
pub use listing::BuiltinGroup;
pub use ruler::{Deps, Ruler, StartError, start};
pub use rules::MetadataFeatures;
pub use state::state_objects;
