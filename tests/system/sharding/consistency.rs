//! Tests that the selectors of a sharded query see the same samples while series are added.

use std::sync::atomic::{AtomicBool, Ordering};

use varve_tests::client::Client;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

use super::{TIME, value_and_shards, write_load};
use crate::BINARY;
use crate::tenants::TIMEOUT;

#[test]
fn aggregations_over_one_selector_agree_during_writes() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {sharding: {forced_shards: 4}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write_load(&varve, 20);
    let (write_url, is_done, time) = (varve.write_url(), AtomicBool::new(false), TIME.to_string());
    let queries = [
        ("anonymous", "sum(load) - count(load)", 4),
        ("anonymous", "sum(load * 2) - scalar(count(load > 0)) - count(load)", 4),
        ("anonymous", "count(load) - scalar(count_values('v', load))", 0),
        ("anonymous|other", "sum(load) - count(load)", 8),
        ("anonymous", "sum(load{team!='c'}) - sum(count_over_time(load[2h]))", 4),
        ("anonymous|other", "sum(load{team!='c'}) - sum(count_over_time(load[1h]))", 8),
        ("anonymous|other", "sum(load{team!='c'}) - sum(count_over_time(load[2d]))", 8),
        ("anonymous|other", "sum(load) - last_over_time(count(load)[2h:100s])", 8),
    ];
    let responses = std::thread::scope(|scope| {
        scope.spawn(|| {
            for id in (0..2000).take_while(|_| !is_done.load(Ordering::Relaxed)) {
                let labels = [("__name__", "load"), ("id", &*format!("new-{id}"))];
                let one = series(&labels, &[(TIME * 1000, 1.0)]);
                assert_eq!(send(&write_url, "anonymous", body(vec![one])).status, 204);
            }
        });
        let run = |(tenant, query, shards): &(&str, &str, u64)| {
            let params = [("query", *query), ("time", &time)];
            (Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/query"), &params), *shards)
        };
        let responses: Vec<_> = queries.iter().cycle().take(60).map(run).collect();
        is_done.store(true, Ordering::Relaxed);
        responses
    });
    for (response, shards) in responses {
        assert_eq!(value_and_shards(&response), (0, shards), "{}", response.body);
    }
}
