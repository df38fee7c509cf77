//! Tests that no behavior of a bucket causes silent data loss or a stalled service.

mod backfill;
mod backups;
mod clean_stop;
mod damage;
mod disappearing;
mod memory;
mod retention;
mod suitability;
mod waiting;
mod warm_up;

use std::path::{Path, PathBuf};
use std::time::Duration;

use tempfile::TempDir;
use varve_testkit::{BucketProxy, FakeGcs};
use varve_tests::client::Client;
use varve_tests::http::Response;
use varve_tests::process::wait_for;
use varve_tests::remote_write::{body, send, series};
use varve_tests::varve::Varve;

const TENANT: &str = "t";
const TIMEOUT: Duration = Duration::from_secs(60);
const DAY_MS: i64 = 86_400_000;
/// Settings under which an ingester releases shipped samples within seconds.
const RELEASE_SOON: &str = "ingester: {shipped_retention: 0, seal_interval: 1s}\n";

/// The setting that enables the deletion of series.
const ADMIN_API: &str = "server: {admin_api: true}\n";

/// A bucket on a server, behind a proxy that injects faults.
pub(crate) struct FaultyBucket {
    pub(crate) proxy: BucketProxy,
    key: String,
    _server: FakeGcs,
    _runtime: tokio::runtime::Runtime,
}

impl FaultyBucket {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Runtime::new().expect("build a runtime");
        let server = runtime.block_on(FakeGcs::start()).expect("start the fake GCS server");
        let proxy = BucketProxy::start(server.url()).expect("start the proxy");
        let key = server.service_account_key().replace(server.url(), proxy.url());
        Self { proxy, key, _server: server, _runtime: runtime }
    }

    /// Returns the `bucket` section of a configuration, with additional client settings.
    pub(crate) fn config(&self, client: &str) -> String {
        let options = format!("options: {{google_service_account_key: '{}'}}", self.key);
        format!("bucket: {{url: 'gs://b/p', client: {{{options}, {client}}}}}\n")
    }
}

fn temp_dir() -> TempDir {
    tempfile::tempdir().expect("create a directory")
}

/// Returns the time at which the UTC day `days` days ago began, plus one hour.
fn days_ago(days: i64) -> i64 {
    use varve_runtime::Clock;
    (varve_runtime::SystemClock.now_ms() / DAY_MS - days) * DAY_MS + 3_600_000
}

/// Writes one sample at `time_ms` to each of the ten series of `metric`.
fn write(varve: &Varve, metric: &str, time_ms: i64) {
    let one =
        |id: usize| series(&[("__name__", metric), ("id", &id.to_string())], &[(time_ms, 1.0)]);
    wait_for("the write is accepted", TIMEOUT, || {
        (send(&varve.write_url(), TENANT, body((0..10).map(one).collect())).status == 204)
            .then_some(())
    });
}

/// Queries the number of samples of `metric` in the last 100 days, and allows a partial result.
fn query(varve: &Varve, metric: &str) -> Response {
    let query = format!("sum(count_over_time({metric}[100d]))");
    let params = [("query", &*query), ("partial_response", "true")];
    Client::new(TENANT, TIMEOUT).get_uncached(&varve.url("/api/v1/query"), &params)
}

/// Returns the number of samples of `metric`, and the response's warnings.
fn count_and_warnings(varve: &Varve, metric: &str) -> (u64, String) {
    let response = query(varve, metric);
    assert_eq!(response.status, 200, "{}", response.body);
    let json = response.json();
    let count = json["data"]["result"][0]["value"][1].as_str().and_then(|n| n.parse().ok());
    (count.unwrap_or(0), json.get("warnings").map(ToString::to_string).unwrap_or_default())
}

/// Asserts that `metric` has `expected` samples, and that the response has no warning.
#[track_caller]
fn assert_count(varve: &Varve, metric: &str, expected: u64) {
    assert_eq!(count_and_warnings(varve, metric), (expected, String::new()));
}

/// Ships all samples, and waits until the ingester has released them.
fn ship_and_release(varve: &Varve) -> Vec<String> {
    let blocks = varve.ship();
    wait_for("the head is empty", TIMEOUT, || {
        let stats = Client::new(TENANT, TIMEOUT).get(&varve.url("/api/v1/status/tsdb"), &[]);
        (stats.json()["data"]["headStats"]["numSeries"] == 0).then_some(())
    });
    blocks
}

/// Waits until `varve cluster status` contains `text`.
fn wait_for_problem(varve: &Varve, text: &str) {
    wait_for(&format!("the status contains {text:?}"), TIMEOUT, || {
        varve.cluster(&["status"]).ok().filter(|status| status.contains(text))
    });
}

/// Runs `varve tools bucket ARGS` with the configuration of the process `name`. Returns its output,
/// which is `Err` if the command failed.
fn tool(dir: &Path, name: &str, args: &[&str]) -> Result<String, String> {
    let mut command = crate::tools(dir);
    command.arg("bucket").args(args);
    command.arg("--config-file").arg(dir.join(format!("{name}.yaml")));
    let output = command.output().expect("run varve");
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// Returns the `bucket` section for a local bucket in `dir`, and the bucket's path.
fn local_bucket(dir: &Path) -> (String, PathBuf) {
    let path = dir.join("bucket");
    (format!("bucket: {{url: '{}'}}\n", path.display()), path)
}
