//! Measures the CPU time of label and series requests over thousands of blocks.

use std::io::{self, Read, Write};
use std::net::TcpStream;

use varve_model::WINDOW_MS;
use varve_testkit::SERVING_ROLES;

use super::bench::Bench;
use super::block_copies::{Block, rebuild_catalogs};
use super::figures::{self, Figures};
use super::process::empty_dir;
use super::server::Server;
use crate::clock::{DAY_MS, now_ms};
use crate::cpu;
use crate::load::series_set::SeriesSet;

/// Number of blocks per window.
const PARTITIONS: u32 = 4;
/// Number of series per block. With this many series, a block stores its label names and values in
/// a separate file.
const SERIES: u32 = 2000;
/// The requests, and their maximum CPU time in baseline units. `$month` is the time 30 days ago.
const REQUESTS: [(&str, f64); 9] = [
    ("labels", 20.0),
    ("labels?start=$month", 3.0),
    ("label/pod/values", 13.0),
    ("label/pod/values?limit=10", 13.0),
    ("label/namespace/values?start=$month", 3.0),
    ("label/namespace/values?match[]={job='job-1'}", 12.0),
    ("labels?match[]={job='job-1'}&start=$month", 3.0),
    ("series?match[]=metric_01_total&limit=10", 10.0),
    ("series?match[]=metric_01_total", 12.0),
];
/// Maximum CPU time until the first result of a series request, which needs only the first blocks.
const FIRST_SERIES_TARGET: f64 = 10.0;

/// Parameters of the labels benchmark.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Params {
    /// Number of two-hour windows, each with four blocks. The targets assume the default.
    #[arg(long, default_value_t = 2500)]
    pub windows: u32,
}

/// Measures each build and writes the report.
///
/// # Errors
/// Fails if a process or a request fails, or if Varve misses a target.
pub fn run(bench: &Bench, Params { windows }: Params) -> io::Result<()> {
    let (blocks, unit) = (windows * PARTITIONS, cpu::baseline());
    let mut report = bench.report("labels", "Label and series requests over many blocks");
    report.notes.push(format!(
        "The bucket has {blocks} copies of a block of {SERIES} series. CPU times are in baseline \
         units of {unit:.0?}, the time of a fixed workload on this machine."
    ));
    let series = SeriesSet::new(SERIES, |n| {
        [
            ("__name__", format!("metric_{:02}_total", n % 50)),
            ("cluster", "c1".to_owned()),
            ("namespace", format!("ns-{}", n % 7)),
            ("job", format!("job-{}", n % 5)),
            ("pod", format!("pod-{:05}", n / 10)),
        ]
    });
    figures::compare(bench, report, |kind| {
        let [writer, reader] = ["labels-writer", "labels"]
            .map(|name| bench.default_setup(kind, name).with_roles(SERVING_ROLES));
        let writer = Server::start(writer)?;
        writer.client().write(&series.scrape(now_ms() - 3000))?;
        writer.flush()?;
        empty_dir(&reader.dir)?;
        let block = Block::find(&writer.setup.bucket_dir(), WINDOW_MS)?;
        block.copy(&reader.bucket_dir(), "anonymous", windows, PARTITIONS)?;
        writer.discard()?;
        rebuild_catalogs(&reader, 1, blocks)?;

        let (server, mut figures) = (Server::open(reader)?, Figures::default());
        for (request, target) in REQUESTS {
            let [first, all] =
                cpu_of_request(&server, request)?.map(|cpu| cpu.div_duration_f64(unit));
            figures.add_with_target(&format!("`{request}`"), all, target);
            if request.starts_with("series") {
                let name = format!("First result of `{request}`");
                figures.add_with_target(&name, first, FIRST_SERIES_TARGET);
            }
        }
        figures.add("Peak RSS (MB)", server.process.peak_megabytes());
        server.discard().map(|()| figures)
    })
}

/// Returns the server's CPU time until the first result arrives, and until the response ends.
fn cpu_of_request(server: &Server, request: &str) -> io::Result<[std::time::Duration; 2]> {
    let month = ((now_ms() - 30 * DAY_MS) / 1000).to_string();
    let path = request.replace("$month", &month).replace('{', "%7B").replace('}', "%7D");
    let (mut stream, before) = (TcpStream::connect(server.address())?, server.process.cpu());
    // An HTTP/1.0 response is not chunked, and ends with the connection.
    stream.write_all(format!("GET /api/v1/{path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let (mut response, mut buffer, mut first) = (String::new(), [0; 4096], None);
    while let length @ 1.. = stream.read(&mut buffer)? {
        response += &String::from_utf8_lossy(&buffer[..length]);
        if first.is_none() && ["\"data\":[\"", "\"data\":[{"].iter().any(|s| response.contains(s)) {
            first = Some(server.process.cpu() - before);
        }
    }
    let first =
        first.ok_or_else(|| io::Error::other(format!("{path} has no results: {response}")))?;
    Ok([first, server.process.cpu() - before])
}
