//! `varve-cost` measures the cost of writing, storing and querying metrics in Varve and in
//! comparable systems, such as Prometheus and VictoriaMetrics.
//!
//! Each subcommand runs one benchmark. See `README.md`.

use std::io;

use clap::{Parser, Subcommand};
use varve_benches::cost::bench::Bench;
use varve_benches::cost::setup::Kind;
use varve_benches::cost::{
    alerts, backup, bucket, bytes, cancellation, capacity, clusters, consensus, containers, fleet,
    freshness, history, idle, labels, large_bucket, lifecycle, memory, outage, queries, recent,
    refresh, replicas, restart, rules, slos, tenants, wide, write,
};

/// Benchmark Varve against another build of Varve and against similar systems.
#[derive(Debug, Parser)]
#[command(name = "varve-cost", version, max_term_width = 100)]
struct Flags {
    #[command(flatten)]
    bench: Bench,
    #[command(subcommand)]
    benchmark: Benchmark,
}

#[derive(Debug, Subcommand)]
enum Benchmark {
    /// Measure CPU time per written sample and write throughput.
    Write(write::Params),
    /// Measure the cost of samples from their write requests to their rollups.
    Lifecycle(lifecycle::Params),
    /// Measure memory per active series.
    Memory(memory::Params),
    /// Measure stored bytes per sample.
    Bytes(bytes::Params),
    /// Measure the recovery time after kill -9.
    Restart(restart::Params),
    /// Measure the time until a written sample is queryable.
    Freshness(freshness::Params),
    /// Measure the cost of dashboard queries. Server data is kept in --temp and reused by later
    /// runs.
    Queries(queries::Params),
    /// Measure the cost of queries over the last hour.
    Recent(recent::Params),
    /// Measure the CPU time and memory of queries over thousands of series. Server data is kept in
    /// --temp and reused by later runs.
    Wide(wide::Params),
    /// Measure the storage and query cost of a long history. Server data is kept in --temp and
    /// reused by later runs.
    History(history::Params),
    /// Measure the cost of three replicas.
    Replicas(replicas::Params),
    /// Measure the cost of evaluating 10,000 rules.
    Rules(rules::Params),
    /// Measure the bucket requests of quiet rule groups, and the time to notify.
    Alerts(alerts::Params),
    /// Measure the cost of generated SLOs, and the delay of their pages.
    Slos(slos::Params),
    /// Measure how long senders take to catch up after an outage.
    Outage(outage::Params),
    /// Measure the cost of federated queries over several clusters.
    Clusters(clusters::Params),
    /// Measure the cost of replication, and write pauses after failures.
    Consensus(consensus::Params),
    /// Measure history queries while bucket requests hang.
    Bucket(bucket::Params),
    /// Measure starting and shipping with a large bucket.
    LargeBucket(large_bucket::Params),
    /// Compare backups with `rclone copy`.
    Backup(backup::Params),
    /// Measure the price of the bucket requests of three idle nodes.
    Idle(idle::Params),
    /// Measure label and series requests over many blocks.
    Labels(labels::Params),
    /// Measure the cost of many small tenants.
    Tenants(tenants::Params),
    /// Measure the cost of opening and refreshing a dashboard.
    Dashboard(refresh::Params),
    /// Measure the CPU time that a query uses after it is canceled.
    Cancellation,
    /// Measure memory under container limits. Requires root.
    Containers(containers::Params),
    /// Measure the series that fit into a memory limit, and their cost in real time. Requires root.
    Capacity(capacity::Params),
    /// Measure how the cost of writes grows with the number of partitions.
    FleetWrites(fleet::writes::Params),
    /// Measure the CPU time and memory of sharded queries.
    FleetQueries(fleet::queries::Params),
    /// Measure compaction on one and on three processes.
    FleetCompaction(fleet::compaction::Params),
    /// Measure writes, queries and a restart with millions of series.
    FleetSeries(fleet::series::Params),
    /// Measure a count of millions of series. Server data is kept in --temp and reused by later
    /// runs.
    FleetCount(fleet::series::Params),
}

fn main() -> io::Result<()> {
    let flags = Flags::parse();
    if !cfg!(target_os = "linux") {
        return Err(io::Error::other(
            "the benchmarks need Linux to measure peak memory and traffic",
        ));
    }
    let all = &flags.bench.resolve()?;
    let builds = &all.only(Kind::is_varve);
    match flags.benchmark {
        Benchmark::Write(params) => write::run(all, &params),
        Benchmark::Lifecycle(params) => {
            lifecycle::run(&all.only(|kind| kind != Kind::Prometheus), &params)
        }
        Benchmark::Memory(params) => memory::run(all, &params),
        Benchmark::Bytes(params) => bytes::run(all, &params),
        Benchmark::Restart(params) => restart::run(all, params),
        Benchmark::Freshness(params) => freshness::run(all, params),
        Benchmark::Queries(params) => queries::run(all, params),
        Benchmark::Recent(params) => recent::run(all, params),
        Benchmark::Wide(params) => wide::run(all, &params),
        Benchmark::History(params) => history::run(all, &params),
        Benchmark::Replicas(params) => replicas::run(builds, params),
        Benchmark::Rules(params) => rules::run(&all.only(|kind| kind != Kind::Victoria), params),
        Benchmark::Alerts(params) => alerts::run(builds, params),
        Benchmark::Slos(params) => slos::run(&all.only(|kind| kind != Kind::Victoria), &params),
        Benchmark::Outage(params) => outage::run(builds, params),
        Benchmark::Clusters(params) => clusters::run(builds, params),
        Benchmark::Consensus(params) => consensus::run(builds, &params),
        Benchmark::Bucket(params) => bucket::run(builds, params),
        Benchmark::LargeBucket(params) => large_bucket::run(builds, params),
        Benchmark::Backup(params) => backup::run(builds, &params),
        Benchmark::Idle(params) => idle::run(builds, params),
        Benchmark::Labels(params) => labels::run(builds, params),
        Benchmark::Tenants(params) => tenants::run(builds, params),
        Benchmark::Dashboard(params) => refresh::run(builds, params),
        Benchmark::Cancellation => cancellation::run(builds),
        Benchmark::Containers(params) => containers::run(builds, &params),
        Benchmark::Capacity(params) => capacity::run(all, params),
        Benchmark::FleetWrites(params) => fleet::writes::run(builds, params),
        Benchmark::FleetQueries(params) => fleet::queries::run(builds, params),
        Benchmark::FleetCompaction(params) => fleet::compaction::run(builds, params),
        Benchmark::FleetSeries(params) => fleet::series::run(all, params),
        Benchmark::FleetCount(params) => fleet::count::run(builds, params),
    }
}
