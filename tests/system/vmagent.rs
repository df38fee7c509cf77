//! Tests that Varve stores the same data from a real vmagent with zstd as with Snappy.

use std::fmt::Write;

use serde_json::Value;
use varve_runtime::{Clock, SystemClock};
use varve_testkit::dependency;
use varve_tests::client::Client;
use varve_tests::http;
use varve_tests::process::{Process, free_port, wait_for};
use varve_tests::varve::Varve;

use crate::BINARY;
use crate::tenants::TIMEOUT;

const TENANTS: [&str; 2] = ["zstd", "snappy"];
/// Number of series that fills more than one request of vmagent.
const SERIES: usize = 12_000;

#[test]
#[ignore = "long tier"]
fn vmagent_loses_nothing_with_zstd_and_keeps_zstd_after_a_refused_sample() {
    let Some(program) = dependency::VMAGENT.require() else { return };
    let dir = tempfile::tempdir().expect("create a directory");
    let config = "limits: {inline: {defaults: {max_label_value_length: 100}}}";
    let varve = Varve::new(BINARY, "varve", dir.path()).config(config).started();
    let address = format!("127.0.0.1:{}", free_port());
    let mut command = program.command();
    command.current_dir(dir.path()).args(["-httpListenAddr", &address]);
    for tenant in TENANTS {
        command.args(["-remoteWrite.url", &varve.url(&format!("/tenant/{tenant}/api/v1/write"))]);
    }
    command.args(["-remoteWrite.forcePromProto=false,true", "-remoteWrite.showURL"]);
    let mut vmagent = Process::start("vmagent", dir.path(), &mut command);
    wait_for("vmagent is ready", TIMEOUT, || {
        vmagent.assert_running();
        (http::get(&format!("http://{address}/health"), &[]).status == 200).then_some(())
    });
    let send = |text: String| {
        let request = http::client().post(format!("http://{address}/api/v1/import/prometheus"));
        assert_eq!(http::send(request.body(text)).status, 204);
    };
    let now = SystemClock.now_ms();
    let stored = |tenant: &str| -> Value {
        let client = Client::new(tenant, TIMEOUT);
        let params =
            [("query", r#"{__name__=~"t_.+"}[1h]"#), ("time", &(now / 1000 + 1).to_string())];
        client.get_uncached(&varve.url("/api/v1/query"), &params).json()["data"]["result"].take()
    };
    let wait_for_series = |count: usize| {
        let results = TENANTS.map(|tenant| {
            wait_for(&format!("tenant {tenant} has {count} series"), TIMEOUT, || {
                Some(stored(tenant)).filter(|all| all.as_array().map(Vec::len) == Some(count))
            })
        });
        assert!(results[0] == results[1], "the tenants differ");
    };

    // The frame of a small request has no content size.
    send(format!("t_small 1 {now}\n"));
    wait_for_series(1);
    send(format!("t_refused{{long=\"{}\"}} 1 {now}\nt_accepted 1 {now}\n", "x".repeat(101)));
    wait_for_series(2);
    let values = ["0", "0.30000000000000004", "-1e308", "5e-324", "NaN", "+Inf", "-Inf"];
    let mut text = "# HELP t_many Größe.\n# TYPE t_many gauge\n".to_owned();
    for (id, value) in (0..SERIES).zip(values.iter().cycle()) {
        writeln!(text, "t_many{{id=\"{id}\",a=\"ü\"}} {value} {now}").expect("format a line");
    }
    send(text);
    wait_for_series(2 + SERIES);
    for tenant in TENANTS {
        wait_for("the metadata arrives", TIMEOUT, || {
            let response = Client::new(tenant, TIMEOUT).get(&varve.url("/api/v1/metadata"), &[]);
            let entry = &response.json()["data"]["t_many"][0];
            (entry["help"] == "Größe." && entry["type"] == "gauge").then_some(())
        });
    }

    let log = vmagent.output();
    assert!(log.contains("label_value_too_long") && !log.contains("Downgrading protocol"), "{log}");
    let metrics = http::get(&format!("http://{address}/metrics"), &[]).body;
    let [zstd, snappy] = TENANTS.map(|tenant| {
        let mut sent = metrics.lines().filter(|l| l.starts_with("vmagent_remotewrite_bytes_sent"));
        let line = sent.find(|line| line.contains(&format!("/tenant/{tenant}/")));
        line.and_then(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).expect("find the bytes")
    });
    assert!(zstd < snappy / 2, "{zstd} bytes with zstd, {snappy} bytes with Snappy");
}
