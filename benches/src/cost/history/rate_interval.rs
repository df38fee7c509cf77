//! Measures a long-range panel that uses Grafana's `$__rate_interval`.

use std::io;
use std::time::Duration;

use super::Params;
use super::populate::prepared;
use super::queries::{HOUR, Query, QueryScope, range_query};
use super::report::Section;
use super::runner::{self, Measurements, QueryTarget};
use crate::cost::bench::Bench;
use crate::cost::client::concurrently;
use crate::cost::figures::Figures;
use crate::cost::server::Server;

/// The panel with `$__rate_interval`, and with a range that is aligned with the rollups.
const QUERIES: [Query; 2] = [
    range_query(2 * HOUR, "sum(rate({__name__=~\".+_http_requests_total\"}[2h30s]))"),
    range_query(2 * HOUR, "sum(rate({__name__=~\".+_http_requests_total\"}[2h]))"),
];

pub(super) fn run(bench: &Bench, params: &Params) -> io::Result<Vec<Section>> {
    let data = params.quarter();
    let scope = QueryScope::covering(&data, &data.blocks(bench)?);
    let servers = concurrently(bench.servers.len(), |i| {
        let server = Server::open(prepared(bench, &data, bench.servers[i])?)?;
        server.wait_idle(Duration::from_secs(60));
        Ok(server)
    })?;
    let targets: Vec<_> = servers.iter().map(QueryTarget::new).collect();
    let all = runner::measure(&targets, &QUERIES, &scope, params.repetitions)?;
    all.iter().try_for_each(|measurements| measurements.check_equal(&all[0]))?;
    servers.into_iter().try_for_each(Server::stop)?;
    let columns: Vec<_> = all.iter().map(|one| (one.name.as_str(), figures(one))).collect();
    let note = "The bucket has raw samples and one-hour rollups. At a two-hour step, \
                `$__rate_interval` is `2h30s`.";
    let title = format!("Rate interval: {}", data.describe());
    Ok(vec![Section::comparison(title, note.to_owned(), &columns)])
}

fn figures(measurements: &Measurements) -> Figures {
    let mut figures = Figures::default();
    for (query, timing) in QUERIES.iter().zip(&measurements.timings) {
        for (name, seconds) in [("CPU", timing.cpu()), ("Warm", timing.warm())] {
            figures.add(format!("{name} (ms): `{}`", query.expr), 1e3 * seconds);
        }
    }
    figures
}
