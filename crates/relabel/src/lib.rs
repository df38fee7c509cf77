//! Relabeling: rules that rewrite labels and drop series, compatible with Prometheus'
//! `relabel_configs`.

mod apply;
mod config;

pub use apply::relabel;
pub use config::{Action, RelabelConfig, Rule};
