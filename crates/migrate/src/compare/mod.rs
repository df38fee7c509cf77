//! `varve tools compare`: runs the queries of Grafana dashboards on two servers and compares
//! the results.

mod dashboards;
mod difference;
mod server;
mod variables;

use std::path::PathBuf;

use varve_runtime::{Clock, SystemClock};

use self::dashboards::PanelQuery;
use self::difference::Difference;
use self::server::{Range, Server};
use self::variables::Variables;
use crate::commands::{CommandError, PrintFn};

/// Time between the end of the compared range and now, which lets both servers receive all samples
/// in the range.
const INGESTION_DELAY_MS: i64 = 5 * 60_000;

/// Options for [`compare`].
#[derive(Clone, Debug)]
pub struct CompareOptions {
    /// URL of the reference server.
    pub old_url: String,
    /// Headers for the reference server, each as `NAME: VALUE`.
    pub old_headers: Vec<String>,
    /// URL of the server under test.
    pub new_url: String,
    /// Headers for the server under test, each as `NAME: VALUE`.
    pub new_headers: Vec<String>,
    /// Directory that is searched recursively for Grafana dashboards in JSON.
    pub dashboards: PathBuf,
    /// Length of the queried time range, in milliseconds.
    pub range_ms: i64,
    /// Query step in milliseconds. Values below one second are raised to one second.
    pub step_ms: i64,
    /// Maximum difference between two values, relative to the larger one.
    pub tolerance: f64,
    /// Labels that are ignored when series are matched.
    pub ignored_labels: Vec<String>,
}

/// Runs every dashboard query on both servers, and prints each difference and a summary.
///
/// A query that fails on both servers is printed but does not count as a difference.
///
/// # Errors
/// Fails if any results differ, a header is invalid, or the dashboards cannot be read.
pub async fn compare(options: CompareOptions, print: PrintFn) -> Result<(), CommandError> {
    let old = Server::new("old", &options.old_url, &options.old_headers)?;
    let new = Server::new("new", &options.new_url, &options.new_headers)?;
    let step = options.step_ms.max(1_000);
    // Align the range to the step, because rollups give exact results only at multiples of the
    // step.
    let end = (SystemClock.now_ms() - INGESTION_DELAY_MS) / step * step;
    let range = Range { start: end - options.range_ms / step * step, end, step };
    let (mut total, mut different, mut failed) = (0, 0, 0);
    for dashboard in dashboards::read(&options.dashboards)? {
        let variables = Variables::new(&dashboard, &old, range).await;
        for PanelQuery { panel, text } in &dashboard.queries {
            let query = variables.interpolate(text);
            let title = format!("{} / {panel}", dashboard.title);
            total += 1;
            match tokio::join!(old.query_range(&query, range), new.query_range(&query, range)) {
                (Ok(old), Ok(new)) => {
                    let ignored = &options.ignored_labels;
                    if let Some(diff) = Difference::between(old, new, ignored, options.tolerance) {
                        different += 1;
                        print(&format!("{title}: {diff}\n    {query}"))?;
                    }
                }
                (Err(_), Err(error)) => {
                    failed += 1;
                    print(&format!("{title}: failed on both servers: {error}\n    {query}"))?;
                }
                (Err(error), Ok(_)) | (Ok(_), Err(error)) => {
                    different += 1;
                    print(&format!("{title}: {error}\n    {query}"))?;
                }
            }
        }
    }
    let equal = total - different - failed;
    print(&format!(
        "{total} queries: {equal} match, {different} differ, {failed} failed on both servers"
    ))?;
    match different {
        0 => Ok(()),
        _ => Err(format!("the results of {different} queries differ").into()),
    }
}
