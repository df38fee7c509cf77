//! Measures CPU time per written sample and write throughput.
//!
//! CPU time is measured from the first sample to the end of the final flush, and reported per
//! million samples. Throughput is the number of samples acknowledged per second, while the server
//! shares the machine with the load generator.

use std::io;

use super::bench::{Bench, WriteRun, log_progress, median};
use super::figures::{self, Figures};
use super::plot;
use super::setup::Kind;

/// Parameters of the write benchmark.
#[derive(Clone, Debug, clap::Args)]
pub struct Params {
    /// Series counts to test.
    #[arg(long, value_delimiter = ',', default_value = "20000,100000,1000000")]
    pub series: Vec<u32>,
    /// Number of samples per run.
    #[arg(long, default_value_t = 30_000_000)]
    pub samples: u64,
    /// Request sizes to test, in samples.
    #[arg(long, value_delimiter = ',', default_value = "2000")]
    pub request: Vec<u64>,
    /// Send every sample twice, like an HA pair. Both count as written samples.
    #[arg(long)]
    pub ha_pair: bool,
}

/// Measures each server at each series count and request size, and writes the report.
///
/// # Errors
/// Fails if a run fails.
pub fn run(bench: &Bench, params: &Params) -> io::Result<()> {
    let Params { ref series, samples, request: ref requests, ha_pair } = *params;
    let mut report = bench.report("cost-write", "Write cost");
    report.notes = vec![
        format!(
            "Each run sends about {} million Kubernetes-like samples (11 labels, 15 s interval) \
             over {} connections, as fast as the server accepts them. CPU is the server's user \
             and system time, including a final flush: Varve ships to its bucket (a local \
             directory), VictoriaMetrics flushes and merges, and Prometheus writes a snapshot. \
             Varve acknowledges after fdatasync and seals every {} s. VictoriaMetrics and \
             Prometheus acknowledge before they sync. Values are medians of {} round(s), and the \
             order of the servers rotates.",
            samples / 1_000_000,
            bench.connections,
            bench.seal_seconds,
            bench.rounds
        ),
        "\"Other CPU\" is the CPU use of all other processes during the run. Above a few \
         hundredths of a core, throughput is unreliable and CPU time is only approximate."
            .to_owned(),
    ];
    report.header = [
        "Series",
        "Samples per request",
        "Server",
        "M samples",
        "CPU (s/M samples)",
        "Flush wall time (s)",
        "M samples/s",
        "Request p99 (ms)",
        "Peak RSS (MB)",
        "Stored (B/sample)",
        "Generator CPU (s/M samples)",
        "Other CPU (cores)",
    ]
    .map(str::to_owned)
    .to_vec();
    let (mut cpu, mut speed) = (Vec::new(), Vec::new());
    let cases = series.iter().flat_map(|count| requests.iter().map(move |size| (count, *size)));
    for (case_index, (count, request)) in cases.enumerate() {
        let scrapes = (samples / u64::from(*count)).max(2);
        let flags = [
            ("--series", u64::from(*count)),
            ("--scrapes", scrapes),
            ("--samples-per-request", request),
        ];
        let mut flags: Vec<String> =
            flags.iter().flat_map(|(flag, n)| [(*flag).to_owned(), n.to_string()]).collect();
        flags.extend(ha_pair.then(|| "--ha-pair".to_owned()));
        let mut runs: Vec<WriteRun> = Vec::new();
        for round in 0..bench.rounds.get() {
            for kind in bench.rotated_servers(case_index + round) {
                let run = bench.run_write(bench.setup(kind, "write"), &flags)?;
                log_progress(&format!(
                    "{count} series: {}",
                    row((*count, request), kind, &[&run]).join(" | ")
                ));
                runs.push(run);
            }
        }
        let runs_of = |kind: Kind| runs.iter().filter(move |r| r.kind == kind).collect::<Vec<_>>();
        for kind in &bench.servers {
            report.rows.push(row((*count, request), *kind, &runs_of(*kind)));
        }
        let group = |value: fn(&WriteRun) -> f64| {
            let values_of =
                |kind: &Kind| runs_of(*kind).iter().map(|r| value(r)).collect::<Vec<_>>();
            let values = bench.servers.iter().map(|kind| Some(median(values_of(kind)))).collect();
            (format!("{count} series, {request}/request"), values)
        };
        let columns: Vec<_> =
            bench.servers.iter().map(|kind| (kind.name(), costs(&runs_of(*kind)))).collect();
        let table = figures::markdown(&columns);
        log_progress(&table);
        report
            .sections
            .push(format!("## {count} series, {request} samples per request\n\n{table}"));
        cpu.push(group(cpu_per_million));
        speed.push(group(|r| r.load.number("samples_per_second") / 1e6));
    }
    let names: Vec<String> = bench.servers.iter().map(|k| k.name().to_owned()).collect();
    report.plots = vec![
        (
            "cost-write-cpu.svg".to_owned(),
            plot::bars("Server CPU seconds per million samples", &names, &cpu),
        ),
        (
            "cost-write-speed.svg".to_owned(),
            plot::bars("Million samples acknowledged per second", &names, &speed),
        ),
    ];
    report.write(&bench.results)
}

fn millions(run: &WriteRun) -> f64 {
    run.load.number("acknowledged") / 1e6
}

fn cpu_per_million(run: &WriteRun) -> f64 {
    run.cpu.as_secs_f64() / millions(run)
}

/// Returns the medians that the report compares between servers. Lower is better.
fn costs(runs: &[&WriteRun]) -> Figures {
    let median_of = |value: fn(&WriteRun) -> f64| median(runs.iter().map(|r| value(r)).collect());
    let mut figures = Figures::default();
    figures.add("CPU per million samples (s)", median_of(cpu_per_million));
    figures
        .add("Time per million samples (s)", median_of(|r| r.load.number("seconds") / millions(r)));
    figures.add("Peak RSS (MB)", median_of(|r| r.peak as f64 / 1e6));
    figures
}

fn row((series, request): (u32, u64), kind: Kind, runs: &[&WriteRun]) -> Vec<String> {
    let median_of = |value: fn(&WriteRun) -> f64| median(runs.iter().map(|r| value(r)).collect());
    vec![
        series.to_string(),
        request.to_string(),
        kind.name().to_owned(),
        format!("{:.1}", median_of(millions)),
        format!("{:.3}", median_of(cpu_per_million)),
        format!("{:.1}", median_of(|r| r.flush.as_secs_f64())),
        format!("{:.3}", median_of(|r| r.load.number("samples_per_second") / 1e6)),
        format!("{:.1}", median_of(|r| r.load.number("request_seconds_p99") * 1e3)),
        format!("{:.0}", median_of(|r| r.peak as f64 / 1e6)),
        format!("{:.3}", median_of(|r| r.bytes as f64 / r.load.number("acknowledged"))),
        format!("{:.3}", median_of(|r| r.load.number("cpu_seconds") / millions(r))),
        format!("{:.2}", median_of(|r| r.others.as_secs_f64() / r.wall.as_secs_f64())),
    ]
}
