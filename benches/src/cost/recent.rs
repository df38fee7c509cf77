//! What does the last hour cost to look at?
//!
//! An hour is written so that Varve's head is as in daily use: five pieces of ten
//! minutes are sealed, the last one is open. The [`PANELS`] are asked over that hour, and
//! what Grafana asks for its variables.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use super::answer::Points;
use super::bench::{Bench, say};
use super::dashboards::{PANELS, Panel};
use super::server::{Kind, Server, Setup};
use super::timing::{Timing, geometric};
use crate::clock::now_ms;

const HOUR_MS: i64 = 3_600_000;
/// Seconds between two seals.
const PIECE: u32 = 600;
const LISTS: [&str; 3] = ["labels", "label/__name__/values", "label/pod/values"];

/// What is asked for.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Series.
    pub series: u32,
    /// Seconds between two scrapes, and between two steps.
    pub interval: u32,
    /// Whether Varve has shipped the first half of the hour.
    pub half_shipped: bool,
    /// Repetitions of each query after the first.
    pub repetitions: usize,
}

/// Fills the servers, asks, and writes the page.
///
/// # Errors
/// When a server fails, or Varve answers other than Prometheus.
pub fn ask(bench: &Bench, shape: Shape) -> io::Result<()> {
    let end_ms = now_ms() / 60_000 * 60_000;
    let servers = bench.servers.iter().map(|kind| filled(bench, shape, *kind, end_ms));
    let servers = servers.collect::<io::Result<Vec<Server>>>()?;
    let (start, end) = ((end_ms - HOUR_MS) / 1000, end_ms / 1000);
    let step = shape.interval;
    let panels = PANELS.map(|panel| (panel.expr, Panel { step, ..panel }.path(end_ms, 1)));
    let lists = LISTS.map(|list| (list, format!("/api/v1/{list}?start={start}&end={end}")));
    let questions = [&panels[..], &lists].concat();
    panels.iter().try_for_each(|(expr, path)| compare(&servers, expr, path))?;
    let mut timings = vec![vec![Timing::default(); questions.len()]; servers.len()];
    for round in 0..=shape.repetitions {
        for (i, (_, path)) in questions.iter().enumerate() {
            for at in (0..servers.len()).map(|turn| (turn + i + round) % servers.len()) {
                timings[at][i].ask(&servers[at], path)?;
            }
        }
    }

    let name = if shape.half_shipped { "cost-recent-half-shipped" } else { "cost-recent" };
    let mut report = bench.report(name, "What does the last hour cost to look at?");
    report.notes.push(format!(
        "{} series, an hour at {step} s, steps of {step} s. Varve has sealed five pieces of ten minutes{}; \
         the last one is open. All servers run at once and are asked in turn, without caches of \
         answers; medians of {} repetitions.",
        shape.series,
        if shape.half_shipped { " and shipped three of them" } else { "" },
        shape.repetitions
    ));
    let names: Vec<&str> = bench.servers.iter().map(|kind| kind.name()).collect();
    for (name, theirs) in names.iter().zip(&timings).skip(1) {
        report.notes.push(format!("{} / {name}: {}.", names[0], ratios(&timings[0], theirs)));
    }
    report.head.push("question".to_owned());
    report.head.extend(names.iter().map(|name| format!("{name} ms")));
    for (i, (text, _)) in questions.iter().enumerate() {
        let mut row = vec![format!("`{}`", text.replace('|', "\\|"))];
        row.extend(timings.iter().map(|all| format!("{:.1}", 1e3 * all[i].warm())));
        report.rows.push(row);
    }
    say(&report.notes.join("\n"));
    report.write(&bench.results)
}

fn filled(bench: &Bench, shape: Shape, kind: Kind, end_ms: i64) -> io::Result<Server> {
    let setup = Setup { caches: false, seal_seconds: 3, ..bench.setup(kind, "recent") };
    let mut server = Server::start(setup.clone())?;
    for piece in 0..6 {
        if kind == Kind::Varve && piece == 5 {
            server.end()?;
            server = Server::open(Setup { seal_seconds: 3600, ..setup.clone() })?;
        }
        let flags = [
            format!("--series={}", shape.series),
            format!("--start={}", end_ms - HOUR_MS),
            format!("--interval={}", shape.interval),
            format!("--skip={}", piece * PIECE / shape.interval),
            format!("--scrapes={}", (piece + 1) * PIECE / shape.interval),
        ];
        Bench::end_load(bench.start_load(&server.write_url(), &flags)?)?;
        match (kind, piece) {
            (Kind::Varve, 2) if shape.half_shipped => server.force()?,
            (Kind::Varve, ..5) => sleep(Duration::from_secs(setup.seal_seconds)),
            (Kind::Victoria, 5) => server.force()?,
            _ => {}
        }
    }
    server.settle(Duration::from_secs(60));
    Ok(server)
}

/// Checks that Varve is not fast by being wrong.
fn compare(servers: &[Server], expr: &str, path: &str) -> io::Result<()> {
    let exact = servers.iter().filter(|server| server.setup.kind != Kind::Victoria);
    let answers = exact.map(|server| Points::read(&server.get(path)?.body));
    let [ours, theirs] = &answers.collect::<io::Result<Vec<Points>>>()?[..] else { return Ok(()) };
    let found = ours.difference(theirs);
    // Of equal values either may be among the greatest.
    if (found.series > 0 || found.points > 0.0) && !expr.starts_with("topk") {
        return Err(io::Error::other(format!("{expr}: Prometheus differs: {found:?}")));
    }
    Ok(())
}

/// What one server takes of what another does.
fn ratios(ours: &[Timing], theirs: &[Timing]) -> String {
    let each: Vec<f64> = ours.iter().zip(theirs).map(|(a, b)| a.warm() / b.warm()).collect();
    let (panels, lists) = each.split_at(PANELS.len());
    let cpu = |all: &[Timing]| all[..PANELS.len()].iter().map(Timing::cpu).sum::<f64>();
    format!(
        "latency of panels **{:.2} ×** in the geometric mean and {:.2} × at most, their CPU {:.2} ×, \
         latency of lists {:.2} ×",
        geometric(panels.iter().copied()),
        panels.iter().copied().fold(0.0, f64::max),
        cpu(ours) / cpu(theirs),
        geometric(lists.iter().copied()),
    )
}
