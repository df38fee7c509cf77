//! Evaluates recording and alerting rules as Prometheus does.
//!
//! `discovery` collects the rule groups from files, the bucket and `kubernetes`. Each group is
//! owned by one ruler of the cluster (`supervisor`), which evaluates it in a dedicated task (`group`)
//! at times derived from its name (`schedule`). A rule waits if its input is `late`.
//! The alerts (`state`) and the position (`checkpoint`)
//! of a group survive restarts and changes of owner.
//! `docs/query/rules.md` lists the differences from Prometheus.

mod api_types;
mod backfill;
mod check;
mod checkpoint;
mod config;
mod discovery;
mod duplicates;
mod for_each;
mod group;
mod kubernetes;
mod late;
mod limits;
mod listing;
mod metric_uses;
mod metrics;
mod problems;
mod reload;
mod removed;
mod rule_quota;
mod ruler;
mod rules;
mod schedule;
mod service;
#[cfg(test)]
mod simulation;
mod source_access;
mod state;
mod storage;
mod supervisor;
mod uploaded;

pub use backfill::{BackfillHost, Backfiller};
pub use check::check;
pub use config::{Config, RuleFiles};
pub use kubernetes::{KubernetesConfig, PrometheusRuleSelector};
pub use limits::{RuleLimits, RuleLimitsFn};
pub use listing::BuiltinGroup;
pub use ruler::{Deps, Federation, Ruler, start};
pub use rules::MetadataFeatures;
pub use source_access::SourceGrantsFn;
pub use state::{is_state_of, state_objects};
