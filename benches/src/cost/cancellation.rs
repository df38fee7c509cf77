//! Measures the CPU time that a query still uses after it is canceled.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use super::bench::Bench;
use super::client::join;
use super::dashboards::range_path;
use super::figures::{self, Figures};
use super::server::Server;
use crate::clock::{HOUR_MS, now_ms};
use crate::cpu;
use crate::load::http::Connection;
use crate::load::series_set::SeriesSet;

/// Time after which the client disconnects or the query times out.
const CANCEL_AFTER: Duration = Duration::from_millis(700);
/// Period after the cancellation in which CPU time is measured.
const MEASURED_PERIOD: Duration = Duration::from_millis(400);
/// Maximum CPU time after a cancellation, in baseline units.
const CPU_TARGET: f64 = 2.0;
/// Number of query steps, and of samples in a long series. Both are one second apart.
const STEPS: i64 = 1800;

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a write fails, if a query is not canceled, or if Varve misses a target.
pub fn run(bench: &Bench) -> io::Result<()> {
    let unit = cpu::baseline();
    let mut report = bench.report("cancellation", "CPU time after a query is canceled");
    report.notes.push(format!(
        "CPU times are in baseline units of {unit:.0?}, the time of a fixed workload on this machine."
    ));
    let start_ms = (now_ms() / HOUR_MS - 1) * HOUR_MS + 1000;
    let times: Vec<i64> = (0..STEPS).map(|step| start_ms + step * 1000).collect();
    // A fast machine would finish a single term before the cancellation.
    let terms = (1..=9).map(|n| format!("quantile(0.{n}, (wide @ {}) * time())", start_ms / 1000));
    let queries = [
        (
            "Many windows per series",
            "sum(quantile_over_time(0.9, quantile_over_time(0.5, long[10m])[20m:1s]))".to_owned(),
        ),
        ("Many series per step", terms.collect::<Vec<_>>().join(" + ")),
    ];
    figures::compare(bench, report, |kind| {
        let server = Server::start(bench.setup(kind, "cancellation").with_seal_interval(3600))?;
        let (mut client, mut figures) = (server.client(), Figures::default());
        for (name, count, times) in [("long", 200, &times[..]), ("wide", 10_000, &times[..1])] {
            let mut series =
                SeriesSet::new(count, |n| [("__name__", name.to_owned()), ("id", n.to_string())]);
            series.counters(times).try_for_each(|request| client.write(&request).map(drop))?;
        }
        for (name, query) in &queries {
            let path = range_path(query, start_ms, start_ms + STEPS * 1000, 1);
            let with_timeout = format!("{path}&timeout={}ms", CANCEL_AFTER.as_millis());
            for (cause, path, client_timeout) in
                [("disconnect", &path, CANCEL_AFTER), ("timeout", &with_timeout, 10 * CANCEL_AFTER)]
            {
                let cpu = cpu_after_cancellation(&server, path, client_timeout)?;
                figures.add_with_target(
                    &format!("{name}, {cause}"),
                    cpu.div_duration_f64(unit),
                    CPU_TARGET,
                );
            }
        }
        server.discard().map(|()| figures)
    })
}

fn cpu_after_cancellation(
    server: &Server,
    path: &str,
    client_timeout: Duration,
) -> io::Result<Duration> {
    server.wait_idle(Duration::from_secs(60));
    let mut connection = Connection::new(server.address(), client_timeout);
    std::thread::scope(|scope| {
        let request = scope.spawn(|| connection.send("GET", path, "", b""));
        sleep(CANCEL_AFTER);
        let before = server.process.cpu();
        if let Some(response) = join(request).ok().filter(|response| response.status != 503) {
            return Err(io::Error::other(format!(
                "{path} was not canceled: status {}",
                response.status
            )));
        }
        sleep(MEASURED_PERIOD);
        Ok(server.process.cpu() - before)
    })
}
