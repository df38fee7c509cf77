//! Measures the first query of a new process with an empty data directory, on a bucket with
//! latency. The Thanos store gateway serves the same samples through the same latency.

use std::io;
use std::time::{Duration, Instant};

use super::build::{Build, empty_dir};
use super::{Comparison, Outcome};
use crate::cost::bench::log_progress;
use crate::cost::bucket_server::{BUCKET, BucketServer, TYPICAL_LATENCY, Traffic};
use crate::cost::history::dataset::Dataset;
use crate::cost::history::queries::{HOUR, Query, QueryScope, range_query};
use crate::cost::history::report::{Section, cells};
use crate::cost::history::thanos;
use crate::cost::process::Process;
use crate::cost::query_result::QueryResult;
use crate::cost::server::Server;
use crate::load::http::Connection;

/// One metric of a pod that lived for a day, the same metric of a pod and all of its successors,
/// and an aggregate. The step of 50 minutes is not aligned to rollups, so it needs raw samples.
const QUERIES: [Query; 4] = [
    range_query(HOUR, "process_resident_memory_bytes{pod=\"$pod\"}"),
    range_query(HOUR, "process_resident_memory_bytes{service=\"checkout\"}"),
    range_query(3000, "process_resident_memory_bytes{service=\"checkout\"}"),
    range_query(HOUR, "sum by (namespace) (rate(container_cpu_usage_seconds_total[1h]))"),
];
/// The number of leading [`QUERIES`] that select one metric of one pod at a time.
const POD_QUERIES: usize = 3;

/// The latency at which round trips are counted. CPU time spreads independent requests over time,
/// so a low latency makes them look like a chain.
const COUNTING_LATENCY: Duration = Duration::from_millis(150);
/// Maximum length of a chain that is counted again at [`COUNTING_LATENCY`]. Longer chains would
/// take too long.
const MAX_RECOUNTED_ROUND_TRIPS: usize = 30;
const QUERY_TIMEOUT: Duration = Duration::from_secs(300);

/// The software that serves a query.
#[derive(Clone, Copy)]
enum System<'a> {
    Varve(&'a Build),
    /// Thanos with its default settings, with which it reads raw samples.
    Thanos,
    /// Thanos with `max_source_resolution=auto`, with which its results are approximate.
    ThanosDownsampled,
}

impl System<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Varve(build) => build.name,
            Self::Thanos => "Thanos",
            Self::ThanosDownsampled => "Thanos, downsampled",
        }
    }
}

/// The duration and the bucket reads of a start or a query.
#[derive(Clone, Copy)]
struct Phase {
    seconds: f64,
    traffic: Traffic,
}

impl Phase {
    fn end(started: Instant, bucket: &BucketServer) -> Self {
        Self { seconds: started.elapsed().as_secs_f64(), traffic: bucket.take_traffic() }
    }

    fn cells(self) -> [String; 4] {
        let Traffic { round_trips, requests, bytes } = self.traffic;
        let megabytes = format!("{:.1}", bytes as f64 / 1e6);
        [format!("{:.2}", self.seconds), round_trips.to_string(), requests.to_string(), megabytes]
    }
}

/// The measurements of a start and the query that follows it.
struct ColdQuery {
    start: Phase,
    query: Phase,
    result: QueryResult,
}

/// Runs all cold queries on a dataset.
pub(super) fn run(comparison: &Comparison<'_>, data: &Dataset) -> io::Result<Outcome> {
    let Comparison { bench, params, builds } = comparison;
    let serve =
        |build: &Build| BucketServer::start(&build.prepare(bench, data, false)?, "anonymous/");
    let (baseline, new) = (serve(&builds[0])?, serve(&builds[1])?);
    let thanos = BucketServer::start(&thanos::compacted_bucket(bench, &params.thanos, data)?, "")?;
    let systems = [
        (System::Varve(&builds[0]), &baseline),
        (System::Varve(&builds[1]), &new),
        (System::Thanos, &thanos),
        (System::ThanosDownsampled, &thanos),
    ];
    let scope = QueryScope::covering(data, &data.blocks(bench)?);
    let (mut rows, mut phases) = (Vec::new(), Vec::new());
    for query in QUERIES {
        let (path, mut all) = (query.path(&scope, ""), Vec::new());
        for (system, bucket) in systems {
            let measured = measure(comparison, system, bucket, &path)?;
            let mut row = query.cells();
            row.push(system.name().to_owned());
            row.extend([measured.query, measured.start].into_iter().flat_map(Phase::cells));
            log_progress(&row.join(" | "));
            rows.push(row);
            all.push(measured);
        }
        let expected = &all[2].result;
        for (build, measured) in builds.iter().zip(&all) {
            let difference = measured.result.difference(expected);
            if expected.points() == 0 || difference.series > 0 || difference.points > 0.0 {
                return Err(io::Error::other(format!(
                    "{}: {} and Thanos returned empty or different results: {difference:?}",
                    query.expr, build.name
                )));
            }
        }
        phases.push([all[0].query, all[1].query]);
    }
    let mut outcome = summarize(data, &phases);
    outcome.sections.push(section(data, rows));
    Ok(outcome)
}

/// Measures a query at the typical latency, and counts its round trips at a higher latency.
fn measure(
    comparison: &Comparison<'_>,
    system: System<'_>,
    bucket: &BucketServer,
    path: &str,
) -> io::Result<ColdQuery> {
    let run = |latency| start_and_query(comparison, system, bucket, path, latency);
    let mut measured = run(TYPICAL_LATENCY)?;
    if measured.query.traffic.round_trips <= MAX_RECOUNTED_ROUND_TRIPS {
        measured.query.traffic.round_trips = run(COUNTING_LATENCY)?.query.traffic.round_trips;
    }
    Ok(measured)
}

/// Starts a system at the typical latency, and sends one query at `latency`.
fn start_and_query(
    comparison: &Comparison<'_>,
    system: System<'_>,
    bucket: &BucketServer,
    path: &str,
    latency: Duration,
) -> io::Result<ColdQuery> {
    bucket.reset();
    let (start, _processes, address) = match system {
        System::Varve(build) => start_varve(comparison, build, bucket)?,
        System::Thanos | System::ThanosDownsampled => start_thanos(comparison, bucket)?,
    };
    let path = match system {
        System::ThanosDownsampled => format!("{path}&max_source_resolution=auto"),
        _ => path.to_owned(),
    };
    bucket.set_latency(latency);
    let started = Instant::now();
    let response = Connection::new(&address, QUERY_TIMEOUT).send(
        "GET",
        &path,
        "Cache-Control: no-store\r\n",
        b"",
    )?;
    let query = Phase::end(started, bucket);
    Ok(ColdQuery { start, query, result: QueryResult::parse(&response.body)? })
}

/// The cost of a start, the running processes, and the HTTP address for queries.
type Deployment = (Phase, Vec<Process>, String);

fn start_varve(
    comparison: &Comparison<'_>,
    build: &Build,
    bucket: &BucketServer,
) -> io::Result<Deployment> {
    let mut setup = build.empty_setup(comparison.bench)?;
    setup.config = format!(
        "bucket: {{client: {{options: {{aws_endpoint: 'http://127.0.0.1:{}', allow_http: 'true', \
         aws_region: us-east-1, aws_access_key_id: a, aws_secret_access_key: b}}}}}}\n",
        bucket.port()
    );
    // The compactor and the ruler would add their own reads to the reads of the query.
    let roles = "--roles=distributor,ingester,querier,store-gateway".to_owned();
    setup.flags = vec![roles, format!("--bucket-url=s3://{BUCKET}")];
    let started = Instant::now();
    let server = Server::open(setup)?;
    let address = server.address().to_owned();
    Ok((Phase::end(started, bucket), vec![server.process], address))
}

fn start_thanos(comparison: &Comparison<'_>, bucket: &BucketServer) -> io::Result<Deployment> {
    let (program, dir) = (&comparison.params.thanos, comparison.bench.temp.join("cold-thanos"));
    empty_dir(&dir)?;
    let started = Instant::now();
    let (store, store_port) = thanos::start_store(program, &dir, bucket.port())?;
    let start = Phase::end(started, bucket);
    let (querier, address) = thanos::start_querier(program, &dir, store_port)?;
    Ok((start, vec![store, querier], address))
}

/// Summarizes the worst of the queries. `phases` has the baseline and the new build for each query.
fn summarize(data: &Dataset, phases: &[[Phase; 2]]) -> Outcome {
    let worst = |phases: &[[Phase; 2]], value: fn(Phase, Phase) -> f64| {
        [0, 1]
            .map(|build| phases.iter().map(|both| value(both[build], both[0])).fold(0.0, f64::max))
    };
    let (mut outcome, name) = (Outcome::default(), data.describe());
    let round_trips = worst(phases, |ours, _| ours.traffic.round_trips as f64);
    outcome.summarize("Round trips of the first query, worst query", &name, round_trips, 0);
    let requests = worst(phases, |ours, baseline| {
        ours.traffic.requests as f64 / baseline.traffic.requests as f64
    });
    outcome.summarize(
        "GET requests of the first query ÷ the baseline, worst query",
        &name,
        requests,
        2,
    );
    let seconds = worst(&phases[..POD_QUERIES], |ours, _| ours.seconds);
    outcome.summarize("Cold latency of one pod's metric, worst query (s)", &name, seconds, 2);
    outcome
}

fn section(data: &Dataset, rows: Vec<Vec<String>>) -> Section {
    let method = format!(
        "Each query is sent once, as soon as a new process with an empty data directory is ready. \
         Every bucket request takes {} ms. Round trips are the longest chain of requests that do \
         not overlap. CPU time can lengthen a chain, so a query with up to \
         {MAX_RECOUNTED_ROUND_TRIPS} round trips is counted again at {} ms. Longer chains and the \
         chains of start-ups are upper bounds. GETs include HEAD and LIST requests. The \
         start-up columns cover the time and the reads of blocks and catalogs before readiness.",
        TYPICAL_LATENCY.as_millis(),
        COUNTING_LATENCY.as_millis()
    );
    let systems = "Varve runs without the compactor and ruler roles. Thanos runs a store gateway and \
                   a querier on the output of its compactor, and its start-up is the store \
                   gateway's. The results of both builds match the results of Thanos. \"Thanos, \
                   downsampled\" uses `max_source_resolution=auto`, whose approximate results are \
                   not compared.";
    let mut header = cells(["Query", "Step", "System", "Latency (s)", "Round trips", "GETs", "MB"]);
    header.extend(cells(["Start-up (s)", "Start-up round trips", "Start-up GETs", "Start-up MB"]));
    let title = format!("Cold queries: {}", data.describe());
    Section { title, notes: vec![method, systems.to_owned()], header, rows }
}
