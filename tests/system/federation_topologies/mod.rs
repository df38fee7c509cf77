//! Tests generated combinations of federated sources, data, readers, consumers and faults.
//!
//! Each seed gives a topology and a list of requests. The requests run against healthy stores, and
//! again after one store has become unreachable or incomplete. [`checker`] has the rules for a response.

mod checker;
mod queries;
mod reads;
mod requests;
mod rules;
mod samples;
mod servers;
mod topology;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use varve_testkit::{cases, dependency};
use varve_tests::client::Client;
use varve_tests::remote_write::{body, series};

use self::checker::Checker;
use self::requests::{Audience, LIST_PARAMETERS, PARAMETERS, Request};
use self::samples::TENANTS;
use self::servers::{ADMIN, Servers, TIMEOUT};
use self::topology::{Fault, Topology};
use crate::BINARY;
use crate::access::token;

/// The number of topologies in the long tier.
const TOPOLOGIES: u64 = 100;

type Consumer = for<'a, 'b> fn(&'a mut Run<'b>, &Request) -> Result<(), String>;

/// The name of each consumer, the number of parameters that it accepts, and its requests in each state.
const CONSUMERS: [(&str, Consumer, usize, usize); 6] = [
    ("query", |run, request| run.query(request), PARAMETERS.len(), 250),
    ("list", |run, request| run.list(request), LIST_PARAMETERS, 30),
    ("exemplars", |run, request| run.exemplars(request), 0, 8),
    ("remote read", |run, request| run.remote_read(request), 0, 4),
    ("rule", |run, request| run.rule(request), 0, 3),
    ("backfill", |run, request| run.backfill(request), 0, 4),
];

/// The requests of one topology.
struct Run<'a> {
    /// The URL of the endpoint.
    url: String,
    client: &'a Client,
    checker: Checker<'a>,
    random: StdRng,
}

fn choose<T: Clone>(random: &mut StdRng, all: &[T]) -> T {
    all.choose(random).expect("the list is not empty").clone()
}

/// Draws a topology, and the requests for each of its two states with the indexes of their consumers.
fn draw(seed: u64) -> (Topology, [Vec<(usize, Request)>; 2]) {
    let mut random = StdRng::seed_from_u64(seed);
    let topology = Topology::draw(&mut random);
    let audience = Audience::draw(&mut random);
    let requests = [(); 2].map(|()| {
        let consumers = (0..CONSUMERS.len()).flat_map(|at| vec![at; CONSUMERS[at].3]);
        consumers.map(|at| (at, audience.draw_request(&mut random, CONSUMERS[at].2))).collect()
    });
    (topology, requests)
}

/// Adds one series to each tenant of each Varve store.
fn write_live(client: &Client, urls: &[String], time_ms: i64, number: usize) {
    let labels = Topology::live_labels(number);
    let labels: Vec<_> = labels.iter().map(|(name, value)| (*name, value.as_str())).collect();
    for (url, tenant) in urls.iter().flat_map(|url| TENANTS.map(|tenant| (url, tenant))) {
        let request = client
            .post(&format!("{url}/api/v1/write"))
            .bearer_auth(token(ADMIN))
            .header("X-Scope-OrgID", tenant);
        let response =
            client.exchange(request.body(body(vec![series(&labels, &[(time_ms, 1.0)])])));
        assert_eq!(response.status, 204, "{}", response.body);
    }
}

/// Runs the requests of a seed and returns the failures, or `None` if a program is not installed.
fn check(seed: u64, earlier: &str) -> Option<Vec<String>> {
    let (dir, (topology, [healthy, faulty])) =
        (tempfile::tempdir().expect("create a directory"), draw(seed));
    let checker = Checker::new(&topology, dir.path(), dependency::ORACLE.require()?);
    let (mut servers, client) =
        (Servers::start(dir.path(), &topology, earlier)?, Client::new("", TIMEOUT));
    let mut run =
        Run { url: servers.url(0), client: &client, checker, random: StdRng::seed_from_u64(!seed) };
    let mut failures = Vec::new();
    let mut send = |run: &mut Run<'_>, requests: &[(usize, Request)]| {
        for (consumer, request) in requests {
            let (name, consume, ..) = CONSUMERS[*consumer];
            if let Err(error) = consume(run, request) {
                let Request { reader, parameters } = request;
                let context = format!(
                    "{:?}, {name} of {} {:?} {parameters:?}",
                    run.checker.fault, reader.user, reader.tenants
                );
                failures.push(format!("VARVE_SEED={seed}, {context}: {error:.900}"));
            }
        }
    };

    let is_written = |at: &usize| topology.has_writes && topology.stores[*at].kind.is_varve();
    let urls: Vec<_> =
        (0..topology.stores.len()).filter(is_written).map(|at| servers.url(at)).collect();
    let is_done = AtomicBool::new(false);
    write_live(&client, &urls, topology.live_ms, 0);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let client = Client::new("", TIMEOUT);
            for number in (1..1_000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                write_live(&client, &urls, topology.live_ms, number);
                std::thread::sleep(Duration::from_millis(50));
            }
        });
        send(&mut run, &healthy);
        is_done.store(true, Ordering::Relaxed);
    });

    servers.inject(topology.fault, &topology);
    // The restart of a store has closed its connections.
    let client = Client::new("", TIMEOUT);
    (run.client, run.checker.fault) = (&client, Some(topology.fault));
    send(&mut run, &faulty);
    if !failures.is_empty() {
        failures.insert(0, format!("VARVE_SEED={seed}: {topology:?}"));
    }
    Some(failures)
}

/// `make upgrade` provides the earlier build. Without it, the current build takes its place.
#[test]
#[expect(clippy::disallowed_methods, reason = "the earlier build is named in the environment")]
fn generated_topologies_with_an_earlier_build_match_prometheus() {
    let earlier = std::env::var("VARVE_UPGRADE_FROM").unwrap_or_else(|_| BINARY.to_owned());
    let first = varve_tests::seed::seed("federation topologies");
    let mut failures = 0;
    for seed in first..first + cases(4, TOPOLOGIES) {
        let Some(all) = check(seed, &earlier) else { return };
        all.iter().for_each(|failure| eprintln!("{failure}"));
        failures += all.len();
    }
    assert_eq!(failures, 0, "see the output for the wrong responses");
}

#[test]
fn long_run_has_every_pair_of_values() {
    let (mut values, mut pairs) = (vec![BTreeSet::new(); 5], BTreeSet::new());
    for (topology, requests) in (1..=TOPOLOGIES).map(draw) {
        let fault = if matches!(topology.fault, Fault::Unreachable(_)) {
            "unreachable"
        } else {
            "incomplete"
        };
        let stores: Vec<_> = (0..topology.stores.len()).map(|at| topology.values_of(at)).collect();
        let [source, data] =
            [0, 1].map(|at| BTreeSet::from_iter(stores.iter().flat_map(|store| store[at].clone())));
        let mut seen = BTreeSet::new();
        for (state, requests) in ["healthy", fault].into_iter().zip(&requests) {
            for (consumer, Request { reader, parameters }) in requests {
                let parameters = parameters.iter().map(|(name, value)| format!("{name}={value}"));
                seen.extend(
                    reader
                        .values()
                        .into_iter()
                        .chain(parameters)
                        .map(|one| [one, CONSUMERS[*consumer].0.into(), state.into()]),
                );
            }
        }
        for rest in seen {
            let row: Vec<_> = [source.clone(), data.clone()]
                .into_iter()
                .chain(rest.map(|one| [one].into()))
                .collect();
            for (at, own) in row.iter().enumerate() {
                values[at].extend(own.clone());
                pairs.extend(
                    row[..at]
                        .iter()
                        .flatten()
                        .flat_map(|a| own.iter().map(move |b| (a.clone(), b.clone()))),
                );
            }
        }
    }
    // There are six kinds of store in four variants, and four forms of data with two additions.
    assert_eq!(
        Vec::from_iter(values.iter().map(BTreeSet::len)),
        [24, 6, 3 + PARAMETERS.len(), 6, 3]
    );
    for (at, own) in values.iter().enumerate() {
        for (a, b) in values[..at]
            .iter()
            .flatten()
            .flat_map(|a| own.iter().map(move |b| (a.clone(), b.clone())))
        {
            let parameter =
                PARAMETERS.iter().position(|(name, value)| a == format!("{name}={value}"));
            let is_rejected =
                CONSUMERS.iter().any(|(name, _, count, _)| b == *name && parameter >= Some(*count));
            assert!(
                is_rejected || pairs.contains(&(a.clone(), b.clone())),
                "no request combines {a} and {b}"
            );
        }
    }
}
