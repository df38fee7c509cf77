//! Runs a workload on VictoriaMetrics.

use std::io;

use super::workload::Workload;
use super::writer::Writer;
use super::{COMPACTION_CPU, CPU, INGEST_CPU, PEAK_MEMORY, STORED, ensure};
use crate::cost::bench::{Bench, log_progress};
use crate::cost::figures::Figures;
use crate::cost::server::Server;
use crate::cost::setup::Kind;

const MAX_FORCED_MERGES: usize = 4;

/// Sends all samples and merges them. Fails unless they end up in one part.
pub(super) fn measure(bench: &Bench, workload: &Workload) -> io::Result<Figures> {
    let server = Server::start(bench.default_setup(Kind::Victoria, "lifecycle"))?;
    let mut writer = Writer::start(workload, &server)?;
    // Complete the indexing of the first scrape, as Varve's first seal does.
    server.flush()?;
    log_progress(&format!("measuring process {}", server.process.pid()));
    let cpu = || server.process.cpu().as_secs_f64();
    let start = cpu();
    for period in workload.periods() {
        writer.prepare(workload.end_ms(period))?;
        writer.send()?;
    }
    let ingested = cpu();
    let total = |metric: &str| -> io::Result<f64> {
        let value = |size| server.metric(&format!("{metric}{{type=\"storage/{size}\"}}"));
        ["inmemory", "small", "big"].into_iter().map(value).sum()
    };
    // A forced merge skips the parts that a background merge is reading.
    for _ in 0..MAX_FORCED_MERGES {
        server.flush()?;
        if total("vm_parts")? == 1.0 {
            break;
        }
    }
    let merged = cpu();

    let (stored, parts, sent) = (total("vm_rows")?, total("vm_parts")?, writer.samples as f64);
    ensure(stored == sent && parts == 1.0, || {
        format!("VictoriaMetrics has {stored} samples in {parts} parts, expected {sent} in one")
    })?;

    let mut figures = Figures::default();
    figures.add(CPU, writer.nanos_per_sample(merged - start));
    figures.add(INGEST_CPU, writer.nanos_per_sample(ingested - start));
    figures.add(COMPACTION_CPU, writer.nanos_per_sample(merged - ingested));
    figures.add(PEAK_MEMORY, server.process.peak_megabytes());
    figures.add(STORED, server.stored_bytes() as f64 / sent);
    server.discard().map(|()| figures)
}
