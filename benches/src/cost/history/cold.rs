//! Measures the first query of a new process with an empty data directory, on a bucket with
//! latency. The Thanos store gateway serves the same samples through the same latency.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use varve_testkit::SERVING_ROLES;

use super::dataset::Dataset;
use super::populate::{prepared, setup};
use super::queries::{HOUR, Query, QueryScope, range_query};
use super::report::Section;
use super::thanos;
use crate::cost::bench::Bench;
use crate::cost::bucket_server::{BucketServer, TYPICAL_LATENCY, Traffic};
use crate::cost::client::Client;
use crate::cost::figures::Figures;
use crate::cost::process::{Process, empty_dir};
use crate::cost::query_result::QueryResult;
use crate::cost::server::Server;
use crate::cost::setup::Kind;

/// One metric of a pod that lived for a day, the same metric of a pod and all of its successors,
/// and an aggregate. The step of 50 minutes is not aligned to rollups, so it needs raw samples.
const QUERIES: [Query; 4] = [
    range_query(HOUR, "process_resident_memory_bytes{pod=\"$pod\"}"),
    range_query(HOUR, "process_resident_memory_bytes{service=\"checkout\"}"),
    range_query(3000, "process_resident_memory_bytes{service=\"checkout\"}"),
    range_query(HOUR, "sum by (namespace) (rate(container_cpu_usage_seconds_total[1h]))"),
];

/// The latency at which round trips are counted. CPU time spreads independent requests over time,
/// so a low latency makes them look like a chain.
const COUNTING_LATENCY: Duration = Duration::from_millis(150);
/// Maximum length of a chain that is counted again at [`COUNTING_LATENCY`]. Longer chains would
/// take too long.
const MAX_RECOUNTED_ROUND_TRIPS: usize = 30;

/// The software that serves a query.
#[derive(Clone, Copy)]
enum System<'a> {
    Varve(Kind),
    /// Thanos with its default settings, with which it reads raw samples.
    Thanos(&'a Path),
    /// Thanos with `max_source_resolution=auto`, with which its results are approximate.
    ThanosDownsampled(&'a Path),
}

impl System<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Varve(kind) => kind.name(),
            Self::Thanos(_) => "Thanos",
            Self::ThanosDownsampled(_) => "Thanos, downsampled",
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

    fn add_to(self, figures: &mut Figures, name: &str) {
        let Traffic { round_trips, requests, bytes } = self.traffic;
        figures.add(format!("{name}: duration (s)"), self.seconds);
        figures.add(format!("{name}: round trips"), round_trips as f64);
        figures.add(format!("{name}: GETs"), requests as f64);
        figures.add(format!("{name}: MB"), bytes as f64 / 1e6);
    }
}

/// The measurements of a start and the query that follows it.
struct ColdQuery {
    start: Phase,
    query: Phase,
    result: QueryResult,
}

/// Runs all cold queries on a dataset.
pub(super) fn run(bench: &Bench, data: &Dataset) -> io::Result<Vec<Section>> {
    let mut systems = Vec::new();
    for kind in &bench.servers {
        let dir = prepared(bench, data, *kind)?.bucket_dir().join("anonymous");
        systems.push((System::Varve(*kind), BucketServer::start(&dir, "anonymous/")?));
    }
    if let Some(program) = &bench.thanos {
        let dir = thanos::compacted_bucket(bench, program, data)?;
        for system in [System::Thanos(program), System::ThanosDownsampled(program)] {
            systems.push((system, BucketServer::start(&dir, "")?));
        }
    }
    let scope = QueryScope::covering(data, &data.blocks(bench)?);
    let mut columns: Vec<_> =
        systems.iter().map(|(system, _)| (system.name(), Figures::default())).collect();
    let mut note = method();
    for (number, query) in (1..).zip(QUERIES) {
        note += &format!("\n{number}. {}", query.cells().join(", step "));
        let (path, mut first_result) = (query.path(&scope, ""), None);
        for ((system, bucket), (name, figures)) in systems.iter().zip(&mut columns) {
            let ColdQuery { start, query: phase, result } = measure(bench, *system, bucket, &path)?;
            if number == 1 {
                start.add_to(figures, "Start-up");
            }
            phase.add_to(figures, &format!("Query {number}"));
            let difference = result.difference(first_result.get_or_insert_with(|| result.clone()));
            let is_wrong = result.points() == 0 || difference.series > 0 || difference.points > 0.0;
            if is_wrong && !matches!(system, System::ThanosDownsampled(_)) {
                return Err(io::Error::other(format!(
                    "{}: {name} returned an empty or different result: {difference:?}",
                    query.expr
                )));
            }
        }
    }
    Ok(vec![Section::comparison(format!("Cold queries: {}", data.describe()), note, &columns)])
}

/// Measures a query at the typical latency, and counts its round trips at a higher latency.
fn measure(
    bench: &Bench,
    system: System<'_>,
    bucket: &BucketServer,
    path: &str,
) -> io::Result<ColdQuery> {
    let run = |latency| start_and_query(bench, system, bucket, path, latency);
    let mut measured = run(TYPICAL_LATENCY)?;
    if measured.query.traffic.round_trips <= MAX_RECOUNTED_ROUND_TRIPS {
        measured.query.traffic.round_trips = run(COUNTING_LATENCY)?.query.traffic.round_trips;
    }
    Ok(measured)
}

/// Starts a system at the typical latency, and sends one query at `latency`.
fn start_and_query(
    bench: &Bench,
    system: System<'_>,
    bucket: &BucketServer,
    path: &str,
    latency: Duration,
) -> io::Result<ColdQuery> {
    bucket.reset();
    let (start, _processes, address) = match system {
        System::Varve(kind) => start_varve(bench, kind, bucket)?,
        System::Thanos(program) | System::ThanosDownsampled(program) => {
            start_thanos(bench, program, bucket)?
        }
    };
    let path = match system {
        System::ThanosDownsampled(_) => format!("{path}&max_source_resolution=auto"),
        _ => path.to_owned(),
    };
    bucket.set_latency(latency);
    let started = Instant::now();
    let body = Client::new(&address).uncached().get(&path)?;
    let query = Phase::end(started, bucket);
    Ok(ColdQuery { start, query, result: QueryResult::parse(&body)? })
}

/// The cost of a start, the running processes, and the HTTP address for queries.
type Deployment = (Phase, Vec<Process>, String);

fn start_varve(bench: &Bench, kind: Kind, bucket: &BucketServer) -> io::Result<Deployment> {
    let setup = setup(bench, kind, "cold").with(bucket.varve_config()).with_roles(SERVING_ROLES);
    empty_dir(&setup.dir)?;
    let started = Instant::now();
    let server = Server::open(setup)?;
    let address = server.address().to_owned();
    Ok((Phase::end(started, bucket), vec![server.process], address))
}

fn start_thanos(bench: &Bench, program: &Path, bucket: &BucketServer) -> io::Result<Deployment> {
    let dir = bench.temp.join("cold-thanos");
    empty_dir(&dir)?;
    let started = Instant::now();
    let (store, store_port) = thanos::start_store(program, &dir, bucket.port())?;
    let start = Phase::end(started, bucket);
    let (querier, address) = thanos::start_querier(program, &dir, store_port)?;
    Ok((start, vec![store, querier], address))
}

fn method() -> String {
    format!(
        "Each query is sent once, as soon as a new process with an empty data directory is ready. \
         Every bucket request takes {} ms. Round trips are the longest chain of requests that do \
         not overlap. CPU time can lengthen a chain, so a query with up to \
         {MAX_RECOUNTED_ROUND_TRIPS} round trips is counted again at {} ms. Longer chains and the \
         chains of start-ups are upper bounds. GETs include HEAD and LIST requests. The start-up \
         rows cover the time and the reads of blocks and catalogs before readiness.\n\n\
         Varve runs without the compactor and ruler roles. Thanos runs a store gateway and a \
         querier on the output of its compactor, and its start-up is the store gateway's. \
         \"Thanos, downsampled\" uses `max_source_resolution=auto`, whose results are \
         approximate. All other results match. The queries are:\n",
        TYPICAL_LATENCY.as_millis(),
        COUNTING_LATENCY.as_millis()
    )
}
