//! Follows the migration guide with its own commands and settings, while live writes continue.

use std::path::Path;

use serde_json::{Value, json};
use varve_model::date::CivilTime;
use varve_tests::certificates::Authority;
use varve_tests::guide::{examples, merge, parse_yaml};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::process::wait_for;
use varve_tests::varve::Varve;
use varve_wire::v1::ClusterStatus;

use super::TIMEOUT;
use super::graphs::{Bounds, Graph, dashboard, queries};
use super::history::{CLUSTERS, DAY, HOUR, History, PROMETHEUS, RECORDED, request, with_labels};
use super::old_system::{OldSystem, deliver};
use crate::BINARY;

/// The result of a rule whose range starts before the first write to Varve.
const DAYS_WITH_DATA: &str = "requests:days_with_data";
/// The token of the operator.
const TOKEN: &str = "token-of-the-operator";

/// A reader of the guide, who uses each code block once and in order.
struct Operator<'a> {
    dir: &'a Path,
    blocks: std::vec::IntoIter<String>,
    config: Value,
    varve: Varve,
    /// The exported environment variables.
    env: Vec<(String, String)>,
}

impl Operator<'_> {
    fn next_block(&mut self) -> String {
        self.blocks.next().expect("the guide has another code block")
    }

    /// Returns the URL at a JSON pointer in the next block, which must also have `credentials`. The
    /// test's own requests use a password in the URL instead.
    fn url(&mut self, pointer: &str, credentials: &str) -> String {
        let values = parse_yaml(&self.next_block());
        assert!(values.to_string().contains(credentials), "{values}");
        with_password(values.pointer(pointer).and_then(Value::as_str).expect(pointer))
    }

    /// Runs the next block, which exports variables.
    fn export(&mut self) {
        let block = self.next_block();
        let assignments = block.split("VARVE_").skip(1).filter_map(|text| text.split_once('='));
        for (name, text) in assignments {
            let value = match text.strip_prefix("$(cat ").and_then(|rest| rest.split_once(')')) {
                Some((file, _)) => std::fs::read_to_string(self.dir.join(file)).expect(file),
                None => text.split_whitespace().next().expect("a value").to_owned(),
            };
            self.env.push((format!("VARVE_{name}"), value.trim().to_owned()));
        }
    }

    /// Adds the next block to the configuration.
    fn configure(&mut self) {
        let settings = parse_yaml(&self.next_block());
        merge(&mut self.config, settings);
    }

    fn restart(&mut self) {
        std::fs::write(self.dir.join("varve.yml"), self.config.to_string()).expect("write a file");
        self.varve.set_config(&self.config.to_string());
        self.varve.terminate();
        self.varve.start();
    }

    /// Runs a command whose arguments have no spaces. Returns its output, as an error if it fails.
    fn try_run(&self, command: &str) -> Result<String, String> {
        let words = command.split_whitespace().skip(1).filter(|word| *word != "\\");
        let mut command = std::process::Command::new(BINARY);
        command.args(words.map(|word| word.trim_matches('\''))).current_dir(self.dir);
        let output = command.envs(self.env.clone()).output().expect("run varve");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if output.status.success() { Ok(text) } else { Err(text) }
    }

    /// Runs the next block, which must succeed without a warning and print all of `expected`.
    #[track_caller]
    fn run(&mut self, expected: &[&str]) -> String {
        let command = self.next_block();
        let output = self.try_run(&command).unwrap_or_else(|output| panic!("{command}{output}"));
        let is_expected = expected.iter().all(|text| output.contains(text));
        assert!(is_expected && !output.contains("warning"), "{command}{output}");
        output
    }

    /// Runs the next block, a comparison in which every query must match, except for the three panels
    /// with one series per pod. Returns how many of these panels are inconclusive.
    #[track_caller]
    fn compare(&mut self) -> usize {
        let output = self.run(&[]);
        let is_listed = |start: &&str| output.contains(&format!("\n  Cluster / {start}"));
        let per_pod = ["pod_memory{", "avg_over_time(pod_memory{", "rate(pod_cpu{"];
        let inconclusive = per_pod.into_iter().filter(is_listed).count();
        let counts = format!(
            "12 queries: {} match, 0 differ, 0 have no data on either server, {inconclusive} are inconclusive",
            12 - inconclusive
        );
        assert!(output.contains(&counts), "{output}");
        inconclusive
    }
}

fn with_password(url: &str) -> String {
    url.replace("https://", "https://test:secret@")
}

/// Writes certificates and credentials, and returns a configuration that requires them.
fn secure_config(dir: &Path) -> Value {
    Authority::new(dir, "ca").issue(dir, "server", &["127.0.0.1"], 2100);
    let web = json!({
        "tls_server_config": {"cert_file": "server.pem", "key_file": "server.key"},
        "basic_auth_users": {"test": bcrypt::hash("secret", 4).expect("hash")},
    });
    for (name, content) in [("web.yml", web.to_string()), ("operator.token", format!("{TOKEN}\n"))]
    {
        std::fs::write(dir.join(name), content).expect("write a file");
    }
    let users = json!([
        {"name": "test", "tenants": ["*"], "allow": ["read", "write", "admin"]},
        {"name": "operator", "token_file": dir.join("operator.token"), "tenants": ["*"], "allow": ["read", "admin"]},
    ]);
    json!({
        "bucket": {"url": dir.join("bucket")},
        "server": {"admin_api": true, "web_config_file": dir.join("web.yml")},
        "auth": {"inline": {"users": users}},
    })
}

fn rfc3339(minutes: i64) -> String {
    format!("{}Z", CivilTime::from_unix(60 * minutes))
}

/// Writes the dashboard, and the rule file of Thanos Ruler.
fn write_files(dir: &Path) {
    let rule = json!({"record": RECORDED, "expr": "sum by (cluster) (up)"});
    let group = json!({"name": "up", "interval": "1s", "query_offset": "2s", "rules": [rule]});
    let rule = json!({"record": DAYS_WITH_DATA, "expr": "count_over_time(requests[1d]) / 1440"});
    let groups = json!({"groups": [group, {"name": "day", "interval": "5s", "rules": [rule]}]});
    let files = [("dashboards", "a.json", dashboard()), ("rules", "a.yml", groups)];
    for (parent, name, content) in files {
        std::fs::create_dir(dir.join(parent)).expect("create a directory");
        std::fs::write(dir.join(parent).join(name), content.to_string()).expect("write a file");
    }
}

#[test]
fn no_step_of_the_guide_changes_a_graph() {
    let (dir, history) = (tempfile::tempdir().expect("create a directory"), History::until_now());
    let (dir, options) = (dir.path(), OracleOptions { head_only: true, ..Default::default() });
    let Some(original) = Oracle::start(dir, &options) else { return };
    let Some(old) = OldSystem::start(dir, &history) else { return };
    let downsampled = CLUSTERS.map(|cluster| {
        let series = history.scrape(cluster, None, history.hourly.start..history.raw.start + DAY);
        with_labels(series, &[("cluster", cluster)])
    });
    deliver(&original.write_url(), "anonymous", &request(downsampled.concat(), &[PROMETHEUS]));
    write_files(dir);
    let config = secure_config(dir);
    let varve = Varve::new(BINARY, "varve", dir).https().config(&config.to_string()).started();
    let (url, thanos) = (with_password(&varve.url("")), old.query.url());
    let (first_write, switch) = (history.raw.end - 2 * HOUR, history.raw.end - HOUR);
    let date = |minutes| rfc3339(minutes)[..10].to_owned();
    let placeholders = [
        ("thanos-query:9090", thanos.replace("http://", "")),
        ("thanos-query:10901", old.query.address()),
        ("https://varve.example.org", varve.url("")),
        ("https://varve.monitoring.svc:9009", varve.url("")),
        ("/etc/thanos", dir.display().to_string()),
        ("2026-12-20T12:00:00Z", rfc3339(switch)),
        ("2026-12-20T13:00:00Z", rfc3339(switch + HOUR)),
        // `=` keeps a replaced date from matching a later placeholder.
        (" 2026-12-01", format!("={}", date(history.raw.start + DAY))),
        (" 2026-12-07", format!("={}", date(history.raw.start + 7 * DAY))),
        (" 2026-12-08", format!("={}", date(history.raw.start + 8 * DAY))),
        (" 2026-03-01", format!("={}", date(history.hourly.end - DAY))),
    ];
    let fill = |block| placeholders.iter().fold(block, |b: String, (old, new)| b.replace(old, new));
    let blocks = Vec::from_iter(examples("docs/operations/migration.md").into_iter().map(fill));
    let mut operator = Operator { dir, blocks: blocks.into_iter(), config, varve, env: Vec::new() };

    // Steps 1 and 2: set the replica labels, and write to both systems.
    operator.configure();
    operator.restart();
    let write_url = operator.url("/prometheus/prometheusSpec/remoteWrite/0/url", "authorization");
    operator.export();
    let senders = old.write_to_both(&history, first_write, &write_url);
    let check_raw = |url: &str, start: i64, step: i64| {
        let now = senders.catch_up();
        Graph("count_over_time(up[5s])", [senders.first_second, now, 1]).assert_equal(url, &thanos);
        for query in queries(step + 4) {
            Graph(&query, [60 * start, now, 60 * step]).assert_equal(url, &thanos);
        }
    };
    check_raw(&url, first_write + 10, 1);

    // Steps 3 to 5: copy the rules, read the history from Thanos, and switch Grafana.
    operator.configure();
    operator.configure();
    operator.restart();
    let value = |query: &str| {
        let response = http::get(&format!("{url}/api/v1/query"), &[("query", query)]).json();
        response["data"]["result"][0]["value"][1].as_str()?.parse::<f64>().ok()
    };
    wait_for("the rule counts each cluster once", TIMEOUT, || {
        (value(&format!("sum({RECORDED})")) == Some(2.0)).then_some(())
    });
    let days = wait_for("the rule over a day has a result", TIMEOUT, || {
        value(&format!("min(min_over_time({DAYS_WITH_DATA}[1h]))"))
    });
    assert!(days > 0.99, "the first result covers {days} days");
    // In a range that ends near the present, the date decides whether a pod has too few points.
    operator.compare();
    let grafana = operator.url("/url", "Bearer");
    let bounds = [(&history.hourly, HOUR), (&history.five_minutes, 5)]
        .map(|(minutes, window)| Bounds::new(&thanos, original.url(), minutes, window));
    let check_all = || {
        check_raw(&grafana, first_write - HOUR, 1);
        check_raw(&grafana, history.raw.start + 2 * HOUR, 47);
        let steps = [history.raw.start + HOUR, switch, HOUR].map(|minutes| 60 * minutes);
        Graph(RECORDED, steps).assert_equal(&grafana, &thanos);
        bounds.iter().flatten().for_each(|bounds| bounds.assert_contain(&grafana));
    };
    check_all();

    // Step 6: import the history. No comparison may succeed because Varve reads from Thanos.
    for command in operator.blocks.as_slice().iter().filter(|block| block.contains("compare")) {
        assert!(operator.try_run(command).expect_err(command).contains("12 differ"));
    }
    operator.run(&["samples imported"]);
    assert_eq!(operator.compare(), 0);
    check_all();
    operator.run(&[" 1h ", " 5m ", " raw ", "downsampled windows"]);
    check_all();

    // Steps 7 and 8: verify the history, and remove Thanos.
    operator.compare();
    assert_eq!(operator.compare(), 3, "a pod lives for too few hourly steps to rule out a bias");
    assert_eq!(operator.blocks.next(), None, "the test must use every block");
    operator.config["federation"] = json!({});
    operator.restart();
    check_all();
    for (route, params) in [("ship", &[][..]), ("compact", &[("force", "true")])] {
        let response = http::post(&format!("{url}/api/v1/admin/{route}"), params);
        assert_eq!(response.status, 200, "{route}: {}", response.body);
    }
    check_all();
    let status = operator.try_run("varve cluster status --json").expect("the cluster status");
    let status: ClusterStatus = serde_json::from_str(&status).expect(&status);
    assert_eq!(status.problems, []);
}
