//! Tests the choice of the number of shards, and that limits apply to the whole query.

use varve_testkit::SERVING_ROLES;
use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::varve::Varve;

use super::{TIME, query, value_and_shards, write_load};
use crate::BINARY;
use crate::tenants::TIMEOUT;

#[test]
fn only_large_queries_are_sharded_and_they_fit_the_memory_limit() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {max_concurrent: 1, reads: {max_memory_per_query: 2MiB}}\n\
        ingester: {cut_delay: 100000h}\n";
    // The built-in alerts of a ruler would add their own calls to the ingester.
    let varve =
        Varve::new(BINARY, "varve", dir.path()).roles(SERVING_ROLES).config(config).started();
    write_load(&varve, 10_000);
    let calls = || varve.metric("varve_query_calls_total{outcome=\"ok\",source=\"ingester\"}");
    for storage in ["head", "block"] {
        let before = calls();
        let small = query(&varve, "count(load{id=~'1.'})", &[]);
        assert_eq!(value_and_shards(&small), (10, 0), "{storage}");
        assert_eq!(calls() - before, 1.0, "a small query needs no estimate");

        let (count, shards) = value_and_shards(&query(&varve, "count(load)", &[]));
        assert!(count == 10_000 && shards >= 8, "{storage}: {count} series in {shards} shards");
        let unsharded = query(&varve, "quantile(0.5, load)", &[]);
        assert!(unsharded.body.contains("max_memory_per_query"), "{storage}: {}", unsharded.body);
        varve.ship();
    }
    // The parts of the second query fit the limit only with separate reads.
    for text in [
        "count(load) - count(load{team='a'})",
        "count(load) - count(load and on (__tenant_id__, team) load{id='0'})",
    ] {
        let params = [("query", text), ("time", &TIME.to_string())];
        let response =
            Client::new("anonymous|other", TIMEOUT).get(&varve.url("/api/v1/query"), &params);
        let (count, shards) = value_and_shards(&response);
        assert!(count == 7_500 && shards >= 8, "{text}: {count} series in {shards} shards");
    }
}

#[test]
fn few_shards_read_the_same_block_if_memory_allows() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {sharding: {shard_size: 16KiB}}\n\
        ingester: {cut_delay: 100000h}\n\
        limits: {inline: {defaults: {partitions: 1}}}\n";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write_load(&varve, 2_000);
    varve.ship();
    assert_eq!(value_and_shards(&query(&varve, "count(load)", &[])), (2_000, 4));
}

#[test]
fn limits_statistics_and_access_matchers_cover_all_shards() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = "querier: {features: [query-cost], sharding: {forced_shards: 16}}\n";
    let mut varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    write_load(&varve, 400);
    let response = query(&varve, "sum(load)", &[("stats", "all")]);
    assert_eq!(value_and_shards(&response), (400, 16));
    let samples = &response.json()["data"]["stats"]["samples"];
    assert!(samples["seriesTouched"] == 400 && samples["samplesRead"] == 400, "{samples}");
    for limit in ["max_series", "max_samples_read"] {
        assert_eq!(value_and_shards(&query(&varve, "sum(load)", &[(limit, "400")])), (400, 16));
        let refused = query(&varve, "sum(load)", &[(limit, "399")]);
        assert_eq!(refused.json()["errorType"], "cost_limit", "{limit}: {}", refused.body);
    }

    let (token, token_file) = ("secret-of-ann-0123456789", dir.path().join("token"));
    std::fs::write(&token_file, token).expect("write the token");
    let user = format!(
        "{{name: ann, token_file: {}, tenants: [anonymous], allow: [read], \
         matchers: '{{team=\"a\"}}'}}",
        token_file.display()
    );
    varve.terminate();
    let varve = varve.config(&format!("{config}auth: {{inline: {{users: [{user}]}}}}")).started();
    let params = [("query", "sum(load)".to_owned()), ("time", TIME.to_string())];
    let request = http::client().get(varve.url("/api/v1/query")).bearer_auth(token).query(&params);
    assert_eq!(value_and_shards(&http::send(request)), (100, 16));
}
