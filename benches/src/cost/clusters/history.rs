//! Measures the CPU time of refreshing a seven-day dashboard.

use std::io;
use std::time::Duration;

use varve_model::WINDOW_MS;

use super::dataset::Dataset;
use super::federation::Federation;
use super::panels::{HISTORY, View};
use super::{Measurements, Params, check_equal};
use crate::clock::DAY_MS;
use crate::cost::bench::{Bench, log_progress};
use crate::cost::server::Server;

const VIEW: View = View { range_ms: 7 * DAY_MS, step_ms: 600_000, scrape_interval_ms: 60_000 };
/// Maximum number of compactor runs. A run can leave work for the next run.
const MAX_COMPACTOR_RUNS: usize = 10;

/// Measures each build. The dashboard is first loaded at `end_ms`, which ends a two-hour window.
pub(super) fn measure(
    bench: &Bench,
    params: Params,
    end_ms: i64,
    all: &mut [Measurements],
) -> io::Result<()> {
    let dataset = Dataset { pods: params.history_pods, interval_ms: VIEW.scrape_interval_ms };
    let mut responses = Vec::new();
    for (kind, measurements) in bench.servers.iter().zip(all) {
        log_progress(&format!("{}: writing seven days", kind.name()));
        let federation = Federation::start(bench, *kind, params)?;
        populate(&federation, dataset, end_ms)?;
        log_progress(&format!("{}: refreshing the seven-day dashboard", kind.name()));
        responses.push(refresh(&federation, dataset, (params, end_ms), measurements)?);
        federation.discard()?;
    }
    let count = responses.first().map_or(0, Vec::len);
    for (number, panel) in (0..count).zip(HISTORY.iter().cycle()) {
        let bodies = responses.iter_mut().map(|bodies| std::mem::take(&mut bodies[number]));
        check_equal(panel, &bodies.collect::<Vec<_>>())?;
    }
    Ok(())
}

/// Writes seven days. All but the last two hours are shipped and compacted.
fn populate(federation: &Federation, dataset: Dataset, end_ms: i64) -> io::Result<()> {
    let shipped_ms = end_ms - WINDOW_MS;
    for start_ms in (shipped_ms - VIEW.range_ms..shipped_ms).step_by(WINDOW_MS as usize) {
        federation.write(dataset, &(start_ms..start_ms + WINDOW_MS))?;
        if (shipped_ms - start_ms) % DAY_MS == WINDOW_MS {
            federation.on_each_cluster(|_, cluster| cluster.flush())?;
        }
    }
    federation.write(dataset, &(shipped_ms..end_ms))?;
    federation.on_each_cluster(|_, cluster| compact(cluster))
}

fn compact(cluster: &Server) -> io::Result<()> {
    for _ in 0..MAX_COMPACTOR_RUNS {
        if !cluster.post("/api/v1/admin/compact")?.body.contains("\"created\":[\"") {
            cluster.wait_idle(Duration::from_secs(30));
            return Ok(());
        }
    }
    Err(io::Error::other(format!("compaction continues after {MAX_COMPACTOR_RUNS} runs")))
}

/// Loads the dashboard, and then refreshes it one step later each time. The samples of that step
/// are written first, and their cost is not counted. Returns all responses.
fn refresh(
    federation: &Federation,
    dataset: Dataset,
    (params, end_ms): (Params, i64),
    measurements: &mut Measurements,
) -> io::Result<Vec<String>> {
    let (mut client, mut responses) = (federation.client(), Vec::new());
    let mut load = |time_ms| {
        let mut seconds = [0.0; HISTORY.len()];
        for (panel, seconds) in HISTORY.iter().zip(&mut seconds) {
            let before = federation.cpu();
            responses.push(client.get(&panel.path(VIEW, time_ms))?);
            *seconds = federation.cpu() - before;
        }
        Ok::<_, io::Error>(seconds)
    };
    let first_load = load(end_ms)?.iter().sum();
    measurements.details.add("Seven days, first load of all panels: CPU (s)", first_load);
    let mut means = [0.0; HISTORY.len()];
    for number in 1..=i64::from(params.refreshes) {
        let time_ms = end_ms + number * VIEW.step_ms;
        federation.write(dataset, &(time_ms - VIEW.step_ms..time_ms))?;
        for (mean, seconds) in means.iter_mut().zip(load(time_ms)?) {
            *mean += seconds / f64::from(params.refreshes);
        }
    }
    for (panel, mean) in HISTORY.iter().zip(means) {
        measurements.details.add(format!("Seven days, {}: CPU per refresh (s)", panel.name), mean);
    }
    measurements.refresh_cpu = means.iter().sum();
    Ok(responses)
}
