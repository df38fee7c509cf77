//! Measures dashboards over the last hour, whose samples are not shipped.

use std::io;
use std::time::{Duration, Instant};

use super::dataset::Dataset;
use super::federation::{Federation, cluster_setup};
use super::panels::{LOCAL, LOCAL_MATCHER, PUSHED_DOWN, Panel, RECENT, View};
use super::{Measurements, Params, check_equal};
use crate::clock::HOUR_MS;
use crate::cost::bench::{Bench, log_progress, median};
use crate::cost::client::Client;
use crate::cost::dashboards::escape;
use crate::cost::server::Server;
use crate::cost::setup::Kind;
use crate::cost::timing::geometric_mean;

const VIEW: View = View { range_ms: HOUR_MS, step_ms: 30_000, scrape_interval_ms: 30_000 };
/// Time that the samples cover.
const DATA_MS: i64 = 2 * HOUR_MS;
/// The round-trip time that is added to count round trips.
const ADDED_ROUND_TRIP: Duration = Duration::from_millis(200);

/// A server that receives the queries.
struct Endpoint<'a> {
    federation: &'a Federation,
    client: Client,
}

/// Measures each build, and Thanos if it is configured. The samples end at `end_ms`.
pub(super) fn measure(bench: &Bench, params: Params, end_ms: i64) -> io::Result<Vec<Measurements>> {
    let dataset = Dataset { pods: params.pods, interval_ms: VIEW.scrape_interval_ms };
    let range = end_ms - DATA_MS..end_ms;
    let (mut federations, mut all) = (Vec::new(), Vec::new());
    for kind in &bench.servers {
        log_progress(&format!("{}: writing the last two hours", kind.name()));
        let federation = Federation::start(bench, *kind, params)?;
        federation.write(dataset, &range)?;
        federations.push(federation);
        all.push(Measurements::new(kind.name()));
    }
    let mut endpoints: Vec<_> = federations
        .iter()
        .map(|federation| Endpoint { federation, client: federation.client().uncached() })
        .collect();
    let ours = federations.iter().find(|federation| federation.kind == Kind::Varve);
    let mut thanos = None;
    if let Some((federation, program)) = ours.zip(bench.thanos.as_ref()) {
        let (_, address) = thanos.insert(federation.start_thanos(program)?);
        endpoints.push(Endpoint { federation, client: Client::new(address) });
        all.push(Measurements::new("Thanos"));
    }

    log_progress("measuring the panels");
    measure_panels(&mut endpoints, &mut all, federations.len(), (params, end_ms))?;
    for (endpoint, measurements) in endpoints.iter_mut().zip(&mut all) {
        let round_trips = count_round_trips(endpoint, params, end_ms)?;
        measurements.details.add("Round trips of a pushed-down query, not rounded", round_trips);
        measurements.round_trips = round_trips.round();
    }
    drop(thanos);
    for (federation, measurements) in federations.into_iter().zip(&mut all) {
        let standalone = Server::start(cluster_setup(bench, federation.kind, "standalone"))?;
        dataset.write(&mut standalone.client(), 0, range.clone())?;
        for panel in LOCAL {
            let clients = [federation.client(), standalone.client()].map(Client::uncached);
            let (ratio, latency) = compare_local(&panel, clients, params.pairs, end_ms)?;
            let name = panel.name;
            measurements.details.add(format!("{name}: latency without federation (ms)"), latency);
            measurements.details.add(format!("{name}: latency with ÷ without federation"), ratio);
            measurements.local_ratio = measurements.local_ratio.max(ratio);
        }
        standalone.discard()?;
        federation.discard()?;
    }
    Ok(all)
}

/// Sends each panel to the endpoints in turn. The first `builds` endpoints must agree.
fn measure_panels(
    endpoints: &mut [Endpoint<'_>],
    all: &mut [Measurements],
    builds: usize,
    (params, end_ms): (Params, i64),
) -> io::Result<()> {
    let mut medians = vec![Vec::new(); endpoints.len()];
    for panel in RECENT {
        let path = panel.path(VIEW, end_ms);
        let responses = endpoints.iter_mut().map(|endpoint| endpoint.client.get(&path));
        check_equal(&panel, &responses.collect::<io::Result<Vec<_>>>()?[..builds])?;
        let mut runs = vec![(Vec::new(), Vec::new()); endpoints.len()];
        for _ in 0..params.repetitions {
            for (Endpoint { federation, client }, runs) in endpoints.iter_mut().zip(&mut runs) {
                let before = federation.bytes();
                runs.0.push(latency_ms(client, &path)?);
                runs.1.push(federation.bytes() - before);
            }
        }
        for (index, (latencies, bytes)) in runs.into_iter().enumerate() {
            let (measurements, latency, bytes) =
                (&mut all[index], median(latencies), median(bytes));
            measurements.details.add(format!("{}: latency (ms)", panel.name), latency);
            measurements.details.add(format!("{}: bytes", panel.name), bytes);
            measurements.join_bytes += if panel.has_join() { bytes } else { 0.0 };
            medians[index].push(latency);
        }
    }
    for (measurements, medians) in all.iter_mut().zip(medians) {
        measurements.latency_ms = geometric_mean(medians.into_iter());
    }
    Ok(())
}

/// Returns the factor by which an additional round-trip time increases the latency of a query.
fn count_round_trips(endpoint: &mut Endpoint<'_>, params: Params, end_ms: i64) -> io::Result<f64> {
    let path = PUSHED_DOWN.path(VIEW, end_ms);
    let mut latency_with = |round_trip| {
        endpoint.federation.set_round_trip(round_trip);
        let runs = (0..params.repetitions).map(|_| latency_ms(&mut endpoint.client, &path));
        runs.collect::<io::Result<_>>().map(median)
    };
    let slow = latency_with(params.round_trip() + ADDED_ROUND_TRIP)?;
    Ok((slow - latency_with(params.round_trip())?) / ADDED_ROUND_TRIP.as_millis() as f64)
}

/// Runs a local query on a server with federation and on a server without it, in alternating order.
/// Returns the median ratio of the pairs, and the median latency without federation.
fn compare_local(
    panel: &Panel,
    mut clients: [Client; 2],
    pairs: usize,
    end_ms: i64,
) -> io::Result<(f64, f64)> {
    let path = panel.path(VIEW, end_ms);
    let paths = [path.clone(), path.replace(&escape(LOCAL_MATCHER), "")];
    check_equal(panel, &[clients[0].get(&paths[0])?, clients[1].get(&paths[1])?])?;
    let (mut ratios, mut standalone) = (Vec::new(), Vec::new());
    for pair in 0..pairs {
        let mut latencies = [0.0; 2];
        for side in [pair % 2, 1 - pair % 2] {
            latencies[side] = latency_ms(&mut clients[side], &paths[side])?;
        }
        ratios.push(latencies[0] / latencies[1]);
        standalone.push(latencies[1]);
    }
    Ok((median(ratios), median(standalone)))
}

fn latency_ms(client: &mut Client, path: &str) -> io::Result<f64> {
    let started = Instant::now();
    client.get(path)?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}
