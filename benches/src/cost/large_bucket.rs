//! Measures whether the cost of starting and of shipping depends on the size of the bucket.

use std::io;
use std::process::Command;
use std::time::Instant;

use varve_model::WINDOW_MS;
use varve_testkit::SERVING_ROLES;

use super::bench::Bench;
use super::block_copies::{Block, rebuild_catalogs};
use super::figures::{self, Figures};
use super::process::{empty_dir, output};
use super::server::Server;
use super::setup::Setup;
use crate::clock::now_ms;
use crate::load::series_set::SeriesSet;

const BUCKET_REQUESTS: &str = "varve_bucket_operations_total";

/// Parameters of the large bucket benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of tenants.
    #[arg(long, default_value_t = 100)]
    pub tenants: u32,
    /// Number of blocks per tenant.
    #[arg(long, default_value_t = 1000)]
    pub blocks: u32,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails.
pub fn run(bench: &Bench, Params { tenants, blocks }: Params) -> io::Result<()> {
    let mut report = bench.report("large-bucket", "Cost of a large bucket");
    report
        .notes
        .push(format!("The large bucket has {blocks} blocks for each of {tenants} tenants."));
    figures::compare(bench, report, |kind| {
        let [empty, large] = ["empty-bucket", "large-bucket"]
            .map(|name| bench.default_setup(kind, name).with_roles(SERVING_ROLES));
        let mut figures = Figures::default();
        [&empty, &large].into_iter().try_for_each(|setup| empty_dir(&setup.dir))?;
        measure(&empty, "empty bucket", &mut figures)?;
        let block = Block::find(&empty.bucket_dir(), WINDOW_MS)?;
        for tenant in (1..tenants).map(|n| format!("t{n}")).chain(["anonymous".to_owned()]) {
            block.copy(&large.bucket_dir(), &tenant, blocks, 1)?;
        }
        rebuild_catalogs(&large, tenants, blocks)?;
        // Writing the copies to disk would otherwise delay the syncs of the start.
        output(&mut Command::new("sync"))?;
        measure(&large, "large bucket", &mut figures)?;
        [empty.dir, large.dir].into_iter().try_for_each(std::fs::remove_dir_all)?;
        Ok(figures)
    })
}

fn measure(setup: &Setup, name: &str, figures: &mut Figures) -> io::Result<()> {
    let started = Instant::now();
    let server = Server::open(setup.clone())?;
    figures.add(format!("Time until ready, {name} (s)"), started.elapsed().as_secs_f64());
    figures.add(format!("RSS when ready, {name} (MB)"), server.process.peak_megabytes());
    server.client().write(&SeriesSet::pods(10, "pod").scrape(now_ms()))?;
    let before = server.metric(BUCKET_REQUESTS)?;
    server.flush()?;
    let requests = server.metric(BUCKET_REQUESTS)? - before;
    figures.add(format!("Bucket requests to ship a block, {name}"), requests);
    Ok(())
}
