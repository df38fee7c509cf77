//! Starts the servers of a topology, fills them and injects the fault.

use std::any::Any;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use varve_model::date::CivilTime;
use varve_model::{Labels, Series};
use varve_tests::http;
use varve_tests::process::wait_for;
use varve_tests::prometheus::Prometheus;
use varve_tests::remote_write::{body, send};
use varve_tests::thanos::{Thanos, objstore, write_block, write_downsampled_block};
use varve_tests::varve::Varve;

use super::requests::READERS;
use super::samples::{REPLICA_LABEL, Samples, TENANTS};
use super::topology::{Data, Fault, HOUR_MS, Kind, Topology};
use crate::BINARY;
use crate::access::{auth_config, token};

pub(super) const TIMEOUT: Duration = Duration::from_secs(90);
/// The user who may do everything.
pub(super) const ADMIN: &str = "full";

enum Server {
    Varve(Box<Varve>),
    Other { url: String, _processes: Box<dyn Any> },
}

/// The running servers, in the order of the stores.
pub(super) struct Servers(Vec<Server>);

impl Servers {
    /// Returns `None` if Prometheus or Thanos is needed but not installed.
    pub(super) fn start(dir: &Path, topology: &Topology, earlier: &str) -> Option<Self> {
        let start = |at: usize| match topology.stores[at].kind {
            Kind::Local | Kind::Varve => Some(start_varve(dir, topology, at, BINARY)),
            Kind::EarlierVarve => Some(start_varve(dir, topology, at, earlier)),
            Kind::Prometheus => start_prometheus(dir, topology, at),
            Kind::ThanosStore | Kind::ThanosQuerier => start_thanos(dir, topology, at),
        };
        let mut servers = Self((0..topology.stores.len()).map(start).collect::<Option<_>>()?);
        let config = servers.endpoint_config(dir, topology);
        let endpoint = servers.varve(0);
        endpoint.terminate();
        endpoint.set_config(&config);
        endpoint.start();
        Some(servers)
    }

    pub(super) fn url(&self, at: usize) -> String {
        match &self.0[at] {
            Server::Varve(varve) => varve.url(""),
            Server::Other { url, .. } => url.clone(),
        }
    }

    fn varve(&mut self, at: usize) -> &mut Varve {
        let Server::Varve(varve) = &mut self.0[at] else {
            panic!("store {at} is not a Varve cluster")
        };
        varve
    }

    fn endpoint_config(&self, dir: &Path, topology: &Topology) -> String {
        let switch = format!("{}Z", CivilTime::from_unix(topology.switch_ms / 1000));
        let cluster = |at: usize| {
            let store = &topology.stores[at];
            let kind = match store.kind {
                Kind::Prometheus => "prometheus",
                Kind::ThanosStore | Kind::ThanosQuerier => "thanos",
                _ => "varve",
            };
            let max_time = store.is_bounded.then_some(&switch);
            json!({"label_value": store.region, "kind": kind, "url": self.url(at), "max_time": max_time, "tenants": ["*"]})
        };
        let mut config = varve_config(topology);
        config["federation"] = json!({
            "label": "region",
            "label_value": topology.stores[0].region,
            "strategy": if topology.is_best_effort { "best-effort" } else { "strict" },
            "clusters": Vec::from_iter((1..self.0.len()).map(cluster)),
        });
        config["limits"] = json!({"inline": {"defaults": {"rule_source_tenants": TENANTS}}});
        config["ruler"] = json!({"query_offset": "0s", "catch_up_window": "0s"});
        let users = READERS
            .iter()
            .filter(|reader| reader.tenants.len() == 1)
            .map(|one| (one.user, one.permissions()));
        let users: Vec<_> = users.collect();
        let auth = auth_config(
            dir,
            &Vec::from_iter(users.iter().map(|(name, rest)| (*name, rest.as_str()))),
        );
        let sections = config
            .as_object()
            .into_iter()
            .flatten()
            .map(|(name, value)| format!("{name}: {value}\n"));
        sections.chain([auth]).collect()
    }

    pub(super) fn inject(&mut self, fault: Fault, topology: &Topology) {
        match fault {
            Fault::Unreachable(at) => {
                self.0[at] = Server::Other { url: self.url(at), _processes: Box::new(()) }
            }
            Fault::Incomplete(at) => damage_blocks(self.varve(at), topology, at),
        }
    }
}

fn varve_config(topology: &Topology) -> Value {
    let experimental = ["promql-experimental-functions", "promql-delayed-name-removal"];
    let features =
        [&["query-cost"][..], if topology.has_features { &experimental[..] } else { &[] }].concat();
    json!({
        "server": {"admin_api": true},
        "ingester": {"shipped_retention": 0, "cut_delay": "1000000h"},
        "compactor": {"retention_delay": 0, "interval": "1h"},
        "querier": {"features": features, "sharding": {"forced_shards": topology.shards}},
    })
}

fn write(url: &str, tenant: &str, samples: &Samples) {
    let response = send(url, tenant, body(samples.to_request()));
    assert_eq!(response.status / 100, 2, "{url}: {}", response.body);
}

fn block_series(samples: &Samples) -> Vec<Series> {
    let convert = |(labels, one): (&super::samples::Labels, &super::samples::Series)| {
        let labels = Labels::from_pairs(labels.iter().map(|(name, value)| (*name, value.as_str())));
        let mut series = Series { labels: labels.expect("valid labels"), ..Series::default() };
        one.samples.iter().for_each(|(time, value)| series.floats.push(*time, *value, 0));
        series
    };
    let mut all: Vec<_> = samples.0.iter().map(convert).filter(|one| !one.is_empty()).collect();
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    all
}

fn start_varve(dir: &Path, topology: &Topology, at: usize, binary: &str) -> Server {
    let (store, config) = (&topology.stores[at], varve_config(topology));
    let mut varve =
        Varve::new(binary, &format!("varve-{at}"), dir).config(&config.to_string()).started();
    for tenant in TENANTS {
        let samples = topology.samples(at, tenant);
        if store.data != Data::ImportedRollups {
            write(&varve.write_url(), tenant, &samples);
            continue;
        }
        let source = dir.join(format!("import-{at}-{tenant}"));
        let window_ms = if store.has_short_windows { 300_000 } else { HOUR_MS };
        write_downsampled_block(
            &source,
            &[(REPLICA_LABEL, "0")],
            window_ms,
            &block_series(&samples),
        );
        let mut import = Command::new(BINARY);
        import.args(["tools", "import", "--tenant", tenant]).arg(source);
        import
            .arg("--bucket-url")
            .arg(varve.data_dir().join("bucket"))
            .arg("--data-dir")
            .arg(dir.join("tools"));
        let output = import.output().expect("run the import");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
    if store.data != Data::Head {
        varve.ship();
    }
    if store.data == Data::Rollups {
        let mut limits = json!({"raw_retention": "7d", "rollups_5m_min_samples": 0});
        if !store.has_short_windows {
            limits["rollup_5m_retention"] = "8d".into();
        }
        let mut expiring = config;
        expiring["limits"] = json!({"inline": {"defaults": limits}});
        varve.terminate();
        varve.set_config(&expiring.to_string());
        varve.start();
        wait_for("the raw samples have expired", TIMEOUT, || {
            varve.compact(&[("force", "true")]);
            let has_raw = |tenant| {
                read_all(&varve, topology, tenant).coverage()["resolutions"]
                    .to_string()
                    .contains("raw")
            };
            (!TENANTS.into_iter().any(has_raw)).then_some(())
        });
    }
    Server::Varve(Box::new(varve))
}

/// Reads all of a tenant's stored samples.
fn read_all(varve: &Varve, topology: &Topology, tenant: &str) -> http::Response {
    let request = http::client().get(varve.url("/api/v1/query")).bearer_auth(token(ADMIN));
    let params = [("query", "load[9h]"), ("time", &(topology.range.end / 1000).to_string())];
    http::send(
        request.header("X-Scope-OrgID", tenant).header("X-Varve-Own-Data", "true").query(&params),
    )
}

/// Deletes the Parquet files of the first tenant's blocks, and waits until all blocks are quarantined.
fn damage_blocks(varve: &mut Varve, topology: &Topology, at: usize) {
    let ship = http::client().post(varve.url("/api/v1/admin/ship")).bearer_auth(token(ADMIN));
    assert_eq!(http::send(ship).status, 200, "failed to ship store {at}");
    varve.terminate();
    let list = |dir: &Path| {
        std::fs::read_dir(dir).expect("list a directory").flatten().map(|entry| entry.path())
    };
    let files = list(&varve.data_dir().join("bucket").join(TENANTS[0]).join("blocks"))
        .flat_map(|block| list(&block));
    for file in
        files.filter(|file| file.extension().is_some_and(|extension| extension == "parquet"))
    {
        std::fs::remove_file(file).expect("delete a file");
    }
    std::fs::remove_dir_all(varve.data_dir().join("cache")).expect("delete the cache");
    varve.start();
    wait_for("the blocks are quarantined", TIMEOUT, || {
        let response = read_all(varve, topology, TENANTS[0]);
        let is_empty = response.json()["data"]["result"] == json!([]);
        (is_empty && response.coverage()["unreadable"] != true).then_some(())
    });
}

fn start_prometheus(dir: &Path, topology: &Topology, at: usize) -> Option<Server> {
    let config = format!("global: {{external_labels: {{{REPLICA_LABEL}: '{at}'}}}}");
    let server = Prometheus::start(&format!("prometheus-{at}"), dir, &config, "exemplar-storage")?;
    write(&server.write_url(), "", &topology.samples(at, TENANTS[0]));
    Some(Server::Other { url: server.url(""), _processes: Box::new(server) })
}

fn start_thanos(dir: &Path, topology: &Topology, at: usize) -> Option<Server> {
    let (name, range) = (format!("thanos-{at}"), topology.range.start..topology.range.end);
    let bucket = dir.join(format!("{name}-bucket"));
    write_block(
        &bucket,
        &[(REPLICA_LABEL, &at.to_string())],
        &range,
        &block_series(&topology.samples(at, TENANTS[0])),
    );
    let args = [
        format!("--data-dir={}", dir.join(&name).display()),
        format!("--objstore.config={}", objstore(&bucket)),
    ];
    let mut all = vec![Thanos::start(&name, dir, "store", &[&args[0], &args[1]])?];
    if topology.stores[at].kind == Kind::ThanosQuerier {
        let endpoint = format!("--endpoint={}", all[0].address());
        all.insert(0, Thanos::start(&format!("{name}-querier"), dir, "query", &[&endpoint])?);
        wait_for("the querier has found the store gateway", TIMEOUT, || {
            http::get(&format!("{}/api/v1/stores", all[0].url()), &[])
                .body
                .contains(REPLICA_LABEL)
                .then_some(())
        });
    }
    Some(Server::Other { url: format!("http://{}", all[0].address()), _processes: Box::new(all) })
}
