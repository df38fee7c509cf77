//! Runs the PromQL scripts and the differential test with forced shard counts: in one process, and
//! in a cluster whose data is being split, moved and shipped.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use varve_promql::parse::Options;
use varve_testkit::dependency;
use varve_tests::differ::data::Data;
use varve_tests::differ::round::{self, Round};
use varve_tests::differ::servers::{FEATURES, Server, ServerPair, Targets};
use varve_tests::process::wait_for;
use varve_tests::promqltest::http::Http;
use varve_tests::promqltest::{check, own_scripts, prometheus_scripts};
use varve_tests::varve::Varve;

use super::SHARDS_TOTAL;
use crate::BINARY;
use crate::cluster::Cluster;
use crate::tenants;

/// The values of `querier.sharding`. The short intervals also split range queries by time.
const SHARDING: [&str; 3] = [
    "{forced_shards: 1, split_interval: 10m}",
    "{forced_shards: 2}",
    "{forced_shards: 16, split_interval: 30m}",
];
/// The first seed, unless `VARVE_SEED` overrides it.
const SEED: u64 = 8400;
/// The index of the ingester that leaves the cluster.
const LEAVING: usize = SHARDING.len();

fn first_seed() -> u64 {
    varve_testkit::seed().unwrap_or(SEED)
}

/// Asserts that `varve` and the oracle of `pair` agree on the queries with the given numbers.
fn assert_matches_oracle(
    varve: &Varve,
    (pair, data, seed): (&ServerPair<'_>, &Data, u64),
    numbers: std::ops::Range<u64>,
) {
    let targets = Targets::new(server(varve), pair.oracle(), || pair.start_perturbed_oracles());
    let round = Round { seed, numbers, options: Options::all(), broken: false, threads: 3 };
    let report = round::run(&targets, data, &round);
    let findings: Vec<String> = report.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", report.summary(), findings.join("\n\n"));
}

fn server(varve: &Varve) -> Server {
    Server { url: varve.url(""), write_path: "/api/v1/write".to_owned() }
}

/// Returns the scripts of Varve and Prometheus, or skips the test and returns `None`.
fn all_scripts() -> Option<Vec<PathBuf>> {
    Some([own_scripts(), prometheus_scripts()?].concat())
}

fn check_scripts(sharding: &str) {
    let Some(scripts) = all_scripts() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!("querier: {{sharding: {sharding}}}");
    let varve = Varve::new(BINARY, "varve", dir.path())
        .with_documented_args("docs/development/promql-conformance.md")
        .config(&config)
        .started();
    check(&scripts, &mut Http::new(&varve), sharding);
    assert!(varve.metric(SHARDS_TOTAL) > 100.0, "{sharding}");
}

#[test]
#[ignore = "long tier"]
fn promql_scripts_pass_with_one_shard() {
    check_scripts(SHARDING[0]);
}

#[test]
#[ignore = "long tier"]
fn promql_scripts_pass_with_two_shards() {
    check_scripts(SHARDING[1]);
}

#[test]
fn promql_scripts_pass_with_sixteen_shards() {
    check_scripts(SHARDING[2]);
}

#[test]
fn random_queries_match_prometheus_with_forced_shards() {
    for (seed, sharding) in (first_seed()..).zip(SHARDING) {
        let (dir, data) = (tempfile::tempdir().expect("create a directory"), Data::new(seed));
        let pair = ServerPair::start_sharded(BINARY, dir.path(), &data, true, sharding);
        let Some(pair) = pair else { return };
        for server in [pair.ours(), pair.oracle()] {
            server.write(&data.requests()).unwrap_or_else(|e| panic!("{e}"));
        }
        assert_matches_oracle(pair.varve(), (&pair, &data, seed), 0..400);
        pair.ship();
        assert_matches_oracle(pair.varve(), (&pair, &data, seed), 400..800);
        assert!(pair.varve().metric(SHARDS_TOTAL) > 20.0, "{sharding}");
    }
}

/// Starts one process with all roles for each element of [`SHARDING`], and one more ingester. Each
/// tenant has one partition, and shipping is slow. `features` is the value of `querier.features`.
fn start_cluster(dir: &Path, features: &str) -> Cluster {
    set_partitions(dir, 1);
    let config = |sharding: &str| {
        format!(
            "cluster: {{partitions: 4, replication_factor: 1}}\nlimits: {{file: {}}}\n\
             ingester: {{shipped_retention: 0, cut_delay: 100000h}}\n\
             querier: {{features: {features}, sharding: {sharding}}}",
            dir.join("limits.yaml").display()
        )
    };
    let mut cluster = Cluster::of_three(dir, "{}").with("leaving", "ingester");
    let configure = |(varve, sharding): (Varve, &str)| {
        varve.config(&config(sharding)).env("VARVE_FAILPOINTS", "ship.before-build=sleep(200)")
    };
    let sharding = SHARDING.into_iter().chain(["{}"]);
    cluster.all = cluster.all.into_iter().zip(sharding).map(configure).collect();
    cluster.started()
}

fn set_partitions(dir: &Path, partitions: u32) {
    let limits = format!("defaults: {{partitions: {partitions}}}");
    std::fs::write(dir.join("limits.yaml"), limits).expect("write the limits");
}

/// Queries must count exactly the written samples. If the oracle is available, random queries must
/// also match it.
#[test]
fn sharded_queries_are_correct_during_a_split_a_move_and_a_shipment() {
    let (dir, seed) = (tempfile::tempdir().expect("create a directory"), first_seed());
    let (data, oracle_dir) = (Data::new(seed), tempfile::tempdir().expect("create a directory"));
    let start_pair = |_| ServerPair::start(BINARY, oracle_dir.path(), &data, true);
    let pair = dependency::ORACLE.optional().and_then(start_pair);
    let mut cluster = start_cluster(dir.path(), FEATURES);
    let requests = data.requests();
    let write = |server: Server, some| server.write(some).unwrap_or_else(|e| panic!("{e}"));
    if let Some(pair) = &pair {
        write(pair.oracle(), &requests[..]);
    }
    // After the split, most series have samples in two partitions.
    let (early, late) = requests.split_at(requests.len() / 2);
    write(server(&cluster.all[0]), early);
    tenants::write(&cluster.all[0], 0);
    set_partitions(dir.path(), 4);
    wait_for("the limits are reloaded", Duration::from_secs(60), || {
        cluster.all[0].process().output().contains("reloaded limits").then_some(())
    });
    write(server(&cluster.all[0]), late);
    tenants::write(&cluster.all[0], 1);

    let mut next = 0;
    let mut compare_during = |change: &(dyn Fn() + Sync)| {
        thread::scope(|scope| {
            let changing = scope.spawn(change);
            let mut is_last_pass = false;
            while !is_last_pass {
                is_last_pass = changing.is_finished();
                for varve in &cluster.all[..LEAVING] {
                    tenants::assert_sample_count(varve, 2);
                    if let Some(pair) = &pair {
                        assert_matches_oracle(
                            varve,
                            (pair, &data, seed),
                            next % 600..next % 600 + 50,
                        );
                    }
                    next += 50;
                }
            }
        });
    };
    compare_during(&|| ());
    compare_during(&|| {
        cluster.drain(LEAVING);
        wait_until_moved(&cluster);
    });
    compare_during(&|| assert!(!cluster.ship().is_empty()));
    assert!(cluster.all[..LEAVING].iter().all(|varve| varve.metric(SHARDS_TOTAL) > 0.0));
}

/// Waits until the leaving ingester has no partitions and has shipped its samples.
fn wait_until_moved(cluster: &Cluster) {
    wait_for("the partitions have moved", Duration::from_secs(120), || {
        let status = varve_tests::varve::status(&cluster.all[0])?;
        let hosts = status.nodes.iter().filter(|node| !node.partitions.is_empty()).count();
        (hosts == LEAVING && status.moving == 0).then_some(())
    });
}

#[test]
#[ignore = "long tier"]
fn promql_scripts_pass_with_shards_during_a_split_a_move_and_shipments() {
    let Some(scripts) = all_scripts() else { return };
    let dir = tempfile::tempdir().expect("create a temporary directory");
    // The scripts store histograms in both forms, so converting them would create duplicates.
    let features = FEATURES.replace("promql-native-histograms-as-classic, ", "");
    let cluster = start_cluster(dir.path(), &features);
    let queriers = cluster.all[1..LEAVING].iter();
    let mut backend = queriers.fold(Http::new(&cluster.all[0]), Http::with_querier);
    thread::scope(|scope| {
        let scripts = scope.spawn(move || check(&scripts, &mut backend, "cluster"));
        for step in (0..).take_while(|_| !scripts.is_finished()) {
            match step {
                1 => set_partitions(dir.path(), 4),
                3 => _ = cluster.drain(LEAVING),
                // A shipment can fail while a partition moves.
                _ => _ = cluster.all[0].try_ship(),
            }
            thread::sleep(Duration::from_secs(2));
        }
    });
}
