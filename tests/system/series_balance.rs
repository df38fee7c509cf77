//! Tests that the controller balances the ingesters by the active series that they report.

use varve_cluster::partition_order;
use varve_tests::client::Client;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::{Varve, status};

use crate::cluster::Cluster;
use crate::tenants::{T0, TIMEOUT};

const PARTITIONS: u32 = 4;
/// Number of series of each tenant. Two tenants just exceed the smallest imbalance that is corrected.
const SERIES: usize = 51_000;
const SERIES_PER_REQUEST: usize = 3_000;

fn write(varve: &Varve, tenant: &str, first: usize, time_ms: i64) {
    let one = |id: usize| series(&[("__name__", "m"), ("id", &id.to_string())], &[(time_ms, 1.0)]);
    let request = body((first..first + SERIES_PER_REQUEST).map(one).collect());
    wait_for("the write is accepted", TIMEOUT, || {
        (send(&varve.write_url(), tenant, request.clone()).status == 204).then_some(())
    });
}

#[test]
fn large_partition_of_a_full_ingester_is_exchanged_with_an_empty_partition() {
    let dir = tempfile::tempdir().expect("create a temporary directory");
    let config = format!(
        "cluster: {{partitions: {PARTITIONS}, replication_factor: 1}}\n\
         ingester: {{cut_delay: 100000h}}"
    );
    let cluster = Cluster::new(dir.path(), &config).with("a", "all").with("b", "all");
    let cluster = cluster.with_failpoint_files().started();
    let varve = &cluster.all[0];
    let placement = || -> Option<Vec<Vec<u32>>> {
        Some(status(varve)?.nodes.into_iter().map(|node| node.partitions).collect())
    };
    let before = wait_for("the status is available", TIMEOUT, placement);
    let tenant_in = |partition: &u32| {
        let mut names = (0..100).map(|n| format!("tenant-{n}"));
        names.find(|name| partition_order(name, PARTITIONS)[0] == *partition)
    };
    let tenants: Vec<String> = before[0].iter().filter_map(tenant_in).collect();
    assert_eq!(tenants.len(), 2, "{before:?}");
    for tenant in &tenants {
        (0..SERIES).step_by(SERIES_PER_REQUEST).for_each(|first| write(varve, tenant, first, T0));
    }

    cluster.all.iter().for_each(|varve| varve.set_failpoints("cluster.has-settled=return"));
    wait_for("each ingester has one large and one empty partition", TIMEOUT, || {
        let is_balanced = |hosted: &Vec<u32>| {
            hosted.len() == 2 && hosted.iter().filter(|p| before[0].contains(p)).count() == 1
        };
        placement()?.iter().all(is_balanced).then_some(())
    });
    for tenant in &tenants {
        write(varve, tenant, 0, T0 + 1000);
        let query = "sum(count_over_time(m[1m]))";
        let data = Client::new(tenant, TIMEOUT).query(&varve.url(""), query, T0 / 1000 + 1);
        let data = data.unwrap_or_else(|response| panic!("{}", response.body));
        assert_eq!(data["result"][0]["value"][1], (SERIES + SERIES_PER_REQUEST).to_string());
    }
}
