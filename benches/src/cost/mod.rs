//! Cost benchmarks, which compare Varve with similar systems on the same machine and load.
//!
//! Each benchmark has its own module. In this diagram, arrows lead from shared modules to the
//! modules that use them:
//!
//! ```text
//! bench, server, process ─▶ write | memory | bytes | restart | freshness | replicas
//! query_result, timing ───▶ queries (dashboards) | recent | history | rules
//! bucket_server ──────────▶ history
//! delay_proxy ────────────▶ clusters
//! scrape_target ──────────▶ outage
//! machine, plot ──────────▶ report ─▶ results/
//! ```

pub mod bench;
pub mod bucket_server;
pub mod bytes;
pub mod clusters;
pub mod dashboards;
pub mod delay_proxy;
pub mod freshness;
pub mod history;
pub mod machine;
pub mod memory;
pub mod outage;
pub mod plot;
pub mod process;
pub mod queries;
pub mod query_result;
pub mod recent;
pub mod replicas;
pub mod report;
pub mod restart;
pub mod rules;
pub mod scrape_target;
pub mod server;
pub mod timing;
pub mod write;
