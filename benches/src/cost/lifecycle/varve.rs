//! Runs a workload on a build of Varve, and attributes its CPU time to the phases of the lifecycle.

use std::io;
use std::time::{Duration, Instant};

use serde_json::json;

use super::seals::SealTimer;
use super::workload::{Part, Workload};
use super::writer::Writer;
use super::{COMPACTION_CPU, CPU, FETCHED, INGEST_CPU, PEAK_MEMORY, RESTART_TIME, STORED, ensure};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::blocks;
use crate::cost::figures::Figures;
use crate::cost::nodes::Nodes;
use crate::cost::restart;
use crate::cost::server::Server;
use crate::cost::setup::{Kind, Setup};
use crate::load::series_set::SeriesSet;

/// Maximum number of runs, each with twice the seal interval of the previous run.
const MAX_ATTEMPTS: u32 = 5;

#[derive(Clone, Copy)]
enum Phase {
    Ingestion,
    Seals,
    Shipping,
    Compaction,
}

/// The names of the phases' figures, in the order of [`Phase`].
const PHASE_FIGURES: [&str; 4] =
    [INGEST_CPU, "CPU per sample, seals (ns)", "CPU per sample, shipping (ns)", COMPACTION_CPU];

/// Measures one part, with a seal interval that is long enough for one period.
pub(super) fn measure(bench: &Bench, kind: Kind, workload: &Workload) -> io::Result<Figures> {
    for attempt in 0..MAX_ATTEMPTS {
        let interval = workload.seal_interval * (1 << attempt);
        let mut run = Run::start(&setup(bench, kind, interval), workload, interval)?;
        if run.write_periods()? {
            return if workload.part == Part::Restart { run.restart() } else { run.compact() };
        }
        log_progress(&format!("ten minutes of samples took longer than {interval:?}"));
    }
    Err(io::Error::other("failed to write between two seals: increase --seal-interval-ms"))
}

fn setup(bench: &Bench, kind: Kind, seal_interval: Duration) -> Setup {
    let ms = seal_interval.as_millis();
    let timers = json!({
        // Shipped samples are released only after the next period. Otherwise, the head would lose
        // all its series, which does not happen in real time.
        "ingester": {
            "seal_interval": format!("{ms}ms"),
            "shipped_retention": format!("{}ms", ms * 5 / 4),
        },
        "compactor": {"interval": "1000h", "compaction_delay": "1s"},
    });
    bench.setup(kind, "lifecycle").with(timers).with_limits(json!({"rollups_1h_after": "1s"}))
}

/// The state of one run.
struct Run<'a> {
    workload: &'a Workload,
    /// The replicas, with the leader first.
    nodes: Nodes,
    writer: Writer,
    seal_interval: Duration,
    /// Number of samples from [`write_marker`].
    markers: u64,
    /// CPU seconds of each phase.
    cpu: [f64; 4],
    /// CPU seconds of all nodes at the end of the previous phase.
    cpu_so_far: f64,
}

impl<'a> Run<'a> {
    /// Starts the replicas and sends the first scrape.
    fn start(setup: &Setup, workload: &'a Workload, seal_interval: Duration) -> io::Result<Self> {
        let mut nodes = Nodes::new(setup)?;
        nodes.add(Ok)?;
        let mut markers = 0;
        if workload.part == Part::Replicas {
            (0..2).try_for_each(|_| nodes.add(Ok))?;
            nodes.wait_for_convergence(0)?;
            // The first write creates the replicas.
            write_marker(&nodes, workload.end_ms(0))?;
            markers += 1;
            nodes.wait_for_convergence(3)?;
            let leads = |node: &Server| node.metric("varve_raft_led_groups").is_ok_and(|n| n > 0.0);
            nodes.all.sort_by_cached_key(|node| !leads(node));
        }
        let writer = Writer::start(workload, &nodes.all[0])?;
        Ok(Self { workload, nodes, writer, seal_interval, markers, cpu: [0.0; 4], cpu_so_far: 0.0 })
    }

    /// Sends, seals and ships all periods. For a restart, nothing is shipped and the last period is
    /// not sealed. Returns false if a seal interrupted a period.
    fn write_periods(&mut self) -> io::Result<bool> {
        let (workload, last) = (self.workload, *self.workload.periods().end());
        let is_restart = workload.part == Part::Restart;
        self.writer.prepare(workload.end_ms(1))?;
        let mut timer = self.synchronize(0)?;
        let pids = Vec::from_iter(self.nodes.all.iter().map(|node| node.process.pid().to_string()));
        log_progress(&format!("measuring process {}", pids.join(",")));
        self.cpu_so_far = self.nodes.cpu().iter().sum();
        for period in workload.periods() {
            self.writer.send()?;
            self.end_phase(Phase::Ingestion);
            if timer.has_expired(&self.nodes)? {
                return Ok(false);
            }
            if period < last {
                self.writer.prepare(workload.end_ms(period + 1))?;
            } else if is_restart {
                break;
            }
            timer.wait(&self.nodes)?;
            self.end_phase(Phase::Seals);
            if workload.ships_after(period) && !is_restart {
                log_progress("shipping");
                self.nodes.all[0].flush()?;
                if period < last {
                    timer = self.synchronize(period)?;
                }
                self.end_phase(Phase::Shipping);
            }
        }
        Ok(true)
    }

    /// Waits for an additional seal after `period`, so that the next period has a whole interval.
    fn synchronize(&mut self, period: i64) -> io::Result<SealTimer> {
        self.markers += 1;
        let write = || write_marker(&self.nodes, self.workload.end_ms(period) + 1);
        SealTimer::synchronize(&self.nodes, self.seal_interval, write)
    }

    fn end_phase(&mut self, phase: Phase) {
        let total: f64 = self.nodes.cpu().iter().sum();
        self.cpu[phase as usize] += total - std::mem::replace(&mut self.cpu_so_far, total);
    }

    /// Compacts the shipped blocks, verifies the result of each phase, and returns the figures.
    fn compact(mut self) -> io::Result<Figures> {
        let [shipped, _] = blocks::list(&self.nodes.all[0])?;
        let fetched_before = self.fetched_bytes()?;
        log_progress("compacting");
        self.nodes.all[0].post("/api/v1/admin/compact")?;
        self.end_phase(Phase::Compaction);
        let fetched = self.fetched_bytes()? - fetched_before;

        let [raw, rollups] = blocks::list(&self.nodes.all[0])?;
        let expected = self.workload.expected_samples(self.writer.samples + self.markers);
        ensure(expected.contains(&shipped.samples), || {
            format!("expected {expected:?} shipped samples, found {shipped:?}")
        })?;
        ensure(raw.ids.is_disjoint(&shipped.ids) && raw.samples == shipped.samples, || {
            format!("expected a compaction of all of {shipped:?}, found {raw:?}")
        })?;
        ensure(rollups.series == raw.series, || {
            format!("expected rollups of all of {raw:?}, found {rollups:?}")
        })?;
        let appended = self.nodes.all.iter().map(|node| node.metric("varve_head_appended_total"));
        let appended = appended.collect::<io::Result<Vec<f64>>>()?;
        ensure(appended.iter().all(|count| *count == appended[0]), || {
            format!("the replicas have appended different numbers of samples: {appended:?}")
        })?;

        let (mut figures, stored) = (Figures::default(), raw.samples as f64);
        figures.add(CPU, self.writer.nanos_per_sample(self.cpu.iter().sum()));
        for (name, seconds) in PHASE_FIGURES.into_iter().zip(self.cpu) {
            figures.add(name, self.writer.nanos_per_sample(seconds));
        }
        figures.add(PEAK_MEMORY, self.nodes.all.iter().map(|n| n.process.peak_megabytes()).sum());
        figures.add(STORED, (raw.bytes + rollups.bytes) as f64 / stored);
        let sealed = self.nodes.all[0].metric("varve_head_sealed_bytes_total")?;
        figures.add("Bytes written by one replica's seals per sample", sealed / stored);
        figures.add(FETCHED, fetched / shipped.bytes as f64);
        figures.add("Seal interval (s)", self.seal_interval.as_secs_f64());
        Ok(figures)
    }

    fn fetched_bytes(&self) -> io::Result<f64> {
        let fetched = |operation| format!("varve_bucket_bytes_total{{operation=\"{operation}\"}}");
        Ok(self.nodes.metric(&fetched("get"))? + self.nodes.metric(&fetched("get_range"))?)
    }

    /// Kills and restarts the server, and waits until the last scrape of all pods is queryable.
    fn restart(mut self) -> io::Result<Figures> {
        let (server, workload) = (&mut self.nodes.all[0], self.workload);
        server.setup = server.setup.clone().without_storage_timers();
        let ready = server.restart()?;
        let started = Instant::now() - ready;
        let (query, last) = ("count(last_over_time(up%5B1m%5D))", *workload.periods().end());
        let path = format!("/api/v1/query?query={query}&time={}", workload.end_ms(last) / 1000);
        restart::wait_for_count(server, &path, workload.plan.spec.pods)?;

        let mut figures = Figures::default();
        figures.add(RESTART_TIME, started.elapsed().as_secs_f64());
        figures.add("Time until ready (s)", ready.as_secs_f64());
        figures.add("CPU (s)", server.process.cpu().as_secs_f64());
        figures.add(PEAK_MEMORY, server.process.peak_megabytes());
        Ok(figures)
    }
}

/// Writes one sample of a series that is not part of the workload.
fn write_marker(nodes: &Nodes, ms: i64) -> io::Result<()> {
    nodes.all[0].client().write(&SeriesSet::pods(1, "marker").scrape(ms)).map(drop)
}
