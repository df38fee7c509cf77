//! Runs queries against all servers of one layout.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::dataset::Dataset;
use super::layout::Layout;
use super::queries::Query;
use crate::cost::bench::{Bench, log_progress, median};
use crate::cost::client::{Client, concurrently};
use crate::cost::nodes::Nodes;
use crate::cost::query_result::QueryResult;

/// Number of turns that each server gets per CPU measurement. The result is their median.
const TURNS: usize = 3;
/// Wait after a turn, so that the CPU time includes the cleanup after the last response.
const CLEANUP_DELAY: Duration = Duration::from_millis(5);

/// A cost of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Measurement {
    /// CPU time of a query that the server has run before.
    Repeated,
    /// Peak query memory of a query that the server has run before.
    Memory,
    /// CPU time of a query whose selectors the server has never received.
    First,
}

impl Measurement {
    /// Returns the title of the measurement's table.
    pub(super) fn title(self) -> &'static str {
        match self {
            Self::Repeated => "CPU time of a repeated query (ms)",
            Self::Memory => "peak query memory (MB)",
            Self::First => "CPU time of a first query (ms)",
        }
    }
}

/// The running servers of one layout.
pub(super) struct Runner<'a> {
    data: &'a Dataset,
    end_ms: i64,
    servers: Vec<Nodes>,
    /// Resident memory of each server before its first query, in megabytes.
    initial_rss: Vec<f64>,
    turn_seconds: f64,
    next_nonce: AtomicU64,
}

impl<'a> Runner<'a> {
    /// Starts the servers, and logs their process IDs for use with a profiler.
    pub(super) fn start(
        bench: &Bench,
        data: &'a Dataset,
        layout: Layout,
        seconds: f64,
    ) -> io::Result<Self> {
        let kinds = &bench.servers;
        let servers = concurrently(kinds.len(), |i| layout.start(bench, data, kinds[i]))?;
        for node in servers.iter().flat_map(|nodes| &nodes.all) {
            node.process.reset_peak_memory();
            let (name, pid, address) = (node.setup.kind.name(), node.process.pid(), node.address());
            log_progress(&format!("{name}: pid {pid}, {address} {}", node.setup.flags.join(" ")));
        }
        Ok(Self {
            data,
            end_ms: data.time_after(layout.scrapes()),
            initial_rss: servers.iter().map(peak_rss).collect(),
            servers,
            turn_seconds: seconds / TURNS as f64,
            next_nonce: AtomicU64::new(0),
        })
    }

    /// Checks that every server returns series, and that all builds of Varve return equal results.
    ///
    /// Varve runs the query twice, because the second run can use caches.
    pub(super) fn check(&self, query: &Query) -> io::Result<()> {
        let (path, mut expected) = (self.path(query, Measurement::Repeated), None);
        for nodes in self.servers.iter().chain(self.servers.first()) {
            let (kind, result) =
                (nodes.template.kind, QueryResult::parse(&client(nodes).get(&path)?)?);
            let difference = result.difference(expected.get_or_insert_with(|| result.clone()));
            let problem = if (result.series() == 0) != query.matches_nothing() {
                format!("{} series", result.series())
            } else if kind.is_varve() && (difference.series > 0 || difference.points > 0.0) {
                format!("a result that differs from the first response: {difference:?}")
            } else {
                continue;
            };
            return Err(io::Error::other(format!(
                "{}: {} returned {problem}",
                query.name,
                kind.name()
            )));
        }
        Ok(())
    }

    /// Returns the cost of a query on each server, or NaN if a server does not report that cost.
    pub(super) fn measure(&self, query: &Query, measurement: Measurement) -> io::Result<Vec<f64>> {
        if measurement == Measurement::Memory {
            return self.servers.iter().map(|nodes| self.query_megabytes(nodes, query)).collect();
        }
        let count = self.servers.len();
        let mut turns = vec![Vec::new(); count];
        for i in (0..TURNS).flat_map(|turn| (turn..turn + count).map(move |i| i % count)) {
            turns[i].push(self.run_turn(&self.servers[i], query, measurement)?);
        }
        Ok(turns.into_iter().map(median).collect())
    }

    /// Returns the peak growth of a server's resident memory over all queries so far, in megabytes.
    pub(super) fn rss_growth(&self, server: usize) -> f64 {
        peak_rss(&self.servers[server]) - self.initial_rss[server]
    }

    fn query_megabytes(&self, nodes: &Nodes, query: &Query) -> io::Result<f64> {
        if !nodes.template.kind.is_varve() {
            return Ok(f64::NAN);
        }
        let turn = |_| self.run_turn(nodes, query, Measurement::Memory).map(drop);
        nodes.query_megabytes_during(|| (0..TURNS).try_for_each(turn))
    }

    /// Repeats a query for one turn. Returns the CPU milliseconds of all processes per query.
    fn run_turn(&self, nodes: &Nodes, query: &Query, measurement: Measurement) -> io::Result<f64> {
        let (mut client, started, mut runs) = (client(nodes), Instant::now(), 0);
        let (cpu, _) = nodes.cpu_during(|| {
            while runs == 0 || started.elapsed().as_secs_f64() < self.turn_seconds {
                client.get(&self.path(query, measurement))?;
                runs += 1;
            }
            std::thread::sleep(CLEANUP_DELAY);
            Ok(())
        })?;
        Ok(1e3 * cpu.iter().sum::<f64>() / f64::from(runs))
    }

    fn path(&self, query: &Query, measurement: Measurement) -> String {
        let is_first = measurement == Measurement::First;
        let nonce = is_first.then(|| self.next_nonce.fetch_add(1, Ordering::Relaxed));
        query.path(self.data.variant, self.end_ms, nonce)
    }
}

fn client(nodes: &Nodes) -> Client {
    nodes.all[nodes.all.len() - 1].client().uncached()
}

fn peak_rss(nodes: &Nodes) -> f64 {
    nodes.all.iter().map(|node| node.process.peak_megabytes()).sum()
}
