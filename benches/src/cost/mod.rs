//! Cost benchmarks, which compare Varve with its other builds and with similar systems, on the same
//! machine and load.
//!
//! Each benchmark has its own module. The benchmarks share these modules:
//!
//! | Purpose | Modules |
//! |---|---|
//! | Run processes | [`mod@bench`], [`setup`], [`server`], [`nodes`], [`process`] |
//! | Provide data | [`block_copies`], [`bucket_server`], [`scrape_target`] |
//! | Send requests | [`client`], [`dashboards`], [`timing`], [`query_result`] |
//! | Write reports | [`figures`], [`targets`], [`report`], [`plot`], [`machine`] |

mod alert_receiver;
pub mod alerts;
pub mod backup;
pub mod bench;
pub mod block_copies;
mod blocks;
pub mod bucket;
pub mod bucket_server;
pub mod bytes;
pub mod cancellation;
pub mod capacity;
pub mod client;
pub mod clusters;
pub mod consensus;
pub mod containers;
pub mod figures;
pub mod fleet;
pub mod freshness;
pub mod history;
pub mod idle;
pub mod labels;
pub mod large_bucket;
pub mod lifecycle;
pub mod machine;
pub mod memory;
pub mod nodes;
pub mod outage;
pub mod plot;
pub mod process;
pub mod queries;
pub mod query_result;
pub mod recent;
pub mod refresh;
pub mod replicas;
pub mod report;
pub mod restart;
pub mod rules;
pub mod scrape_target;
pub mod server;
pub mod setup;
pub mod slos;
pub mod targets;
pub mod tenants;
pub mod timing;
pub mod wide;
pub mod write;

pub use varve_testkit::dashboards;
