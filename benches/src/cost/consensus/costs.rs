//! Measures the CPU time of a replicated cluster, while it is idle and while it receives writes.

use std::io;
use std::thread::sleep;
use std::time::Duration;

use serde_json::json;

use crate::clock::now_ms;
use crate::cost::client::concurrently;
use crate::cost::figures::Figures;
use crate::cost::nodes::Nodes;
use crate::cost::setup::Setup;
use crate::load::series_set::SeriesSet;

pub(super) fn idle(setup: &Setup, seconds: u64, figures: &mut Figures) -> io::Result<()> {
    const QUERIES: u32 = 500;
    let limits = json!({"limits": {"inline": {"tenants": {"wide": {"partitions": 255}}}}});
    let nodes = Nodes::start(&setup.clone().with(limits), 3)?;
    nodes.all[0].client().tenant("wide").write(&SeriesSet::pods(10_000, "pod").scrape(now_ms()))?;
    let mut client = nodes.all[0].client();
    client.write(&SeriesSet::pods(1, "pod").scrape(now_ms()))?;
    sleep(Duration::from_secs(5));
    let (cpu, elapsed) = nodes.cpu_during(|| {
        sleep(Duration::from_secs(seconds));
        Ok(())
    })?;
    let cores = cpu.iter().sum::<f64>() / elapsed;
    figures.add("Idle CPU with 255 written partitions (% of a core)", cores * 100.0);

    let mut query = |_| match client.get("/api/v1/query?query=metric_0")? {
        body if body.contains("pod-0") => Ok(()),
        body => Err(io::Error::other(format!("unexpected query response: {body}"))),
    };
    let (cpu, elapsed) = nodes.cpu_during(|| (0..QUERIES).try_for_each(&mut query))?;
    let per_query = (cpu.iter().sum::<f64>() - cores * elapsed) / f64::from(QUERIES);
    figures.add("CPU of a trivial query, without idle CPU (ms)", per_query * 1e3);
    Ok(())
}

pub(super) fn throughput(setup: &Setup, scrapes: u32, figures: &mut Figures) -> io::Result<()> {
    const TENANTS: u32 = 8;
    const SERIES: u32 = 2000;
    let (series, first_ms) = (SeriesSet::pods(SERIES, "pod"), now_ms() - i64::from(scrapes) * 1000);
    for (count, name) in [(1, "one node"), (3, "three nodes")] {
        let nodes = Nodes::start(setup, count)?;
        let send = |tenant: usize| {
            let mut client = nodes.all[0].client().tenant(&format!("tenant-{tenant}"));
            let mut times = (0..i64::from(scrapes)).map(|n| first_ms + n * 1000);
            times.try_for_each(|ms| client.write(&series.scrape(ms)).map(drop))
        };
        let (cpu, _) = nodes.cpu_during(|| concurrently(TENANTS as usize, send))?;
        let millions = f64::from(TENANTS * SERIES) * f64::from(scrapes) / 1e6;
        figures.add(
            format!("CPU per million samples, {name} (s)"),
            cpu.iter().sum::<f64>() / millions,
        );
    }
    Ok(())
}
