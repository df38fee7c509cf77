//! The table of all external dependencies. `tests/install-deps.sh` pins the installed versions.

use super::probe::{ANY_VERSION, Probe};
use super::{Dependency, Program};

pub(crate) const ORACLE_SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/oracle");
pub(crate) const PROMETHEUS_MODULE: &str = "github.com/prometheus/prometheus";

const WITH_GO: &str = "install Go (https://go.dev/dl), then run `make test-deps`";
const WITH_PEERS: &str = "install Go (https://go.dev/dl), then run `tests/install-deps.sh peers`";
const WITH_SLOTH: &str = "install Go (https://go.dev/dl), then run `tests/install-deps.sh sloth`";
const WITH_GO_PROXY: &str = "install Go (https://go.dev/dl) and allow access to a module proxy";
const WITH_MICROMAMBA: &str =
    "install micromamba (https://mamba.readthedocs.io), then run `make test-deps`";
const WITH_NODE: &str = "install Node.js 26 or later, then run `make test-deps`";
const AS_ROOT: &str = "run the tests as root on Linux, with util-linux, iproute2 and e2fsprogs";

const GO: Probe = Probe::run("Go", ">=1.27", &["version"]);
const NODE_JS: Probe = Probe::version("Node.js", ">=26");

/// The oracle in `tests/oracle`, which is built once per test run.
pub static ORACLE: Dependency = Dependency::new(
    &["go"],
    &[GO, Probe::run("the oracle's modules", ANY_VERSION, &["-C", ORACLE_SOURCE, "list", "-deps"])],
)
.remedy(WITH_GO_PROXY)
.build(build_oracle);
/// Go, with the oracle's Prometheus module in its cache.
pub(crate) static PROMETHEUS_SOURCE: Dependency = Dependency::new(
    &["go"],
    &[
        GO,
        Probe::run(
            PROMETHEUS_MODULE,
            ANY_VERSION,
            &["-C", ORACLE_SOURCE, "mod", "download", PROMETHEUS_MODULE],
        ),
    ],
)
.remedy(WITH_GO_PROXY);
/// Go, with `go tool pprof` already built.
pub static GO_PPROF: Dependency =
    Dependency::new(&["go"], &[GO, Probe::run("pprof", ANY_VERSION, &["tool", "-n", "pprof"])])
        .remedy(WITH_GO);

/// Prometheus 2, as Debian and Ubuntu package it.
pub static PROMETHEUS_2: Dependency =
    Dependency::new(&["prometheus"], &[Probe::version("Prometheus", ">=2.42, <3")]);
/// Prometheus in the version of the oracle.
pub static PROMETHEUS_3: Dependency =
    Dependency::new(&["prometheus-3", "prometheus"], &[Probe::version("Prometheus 3", "~3.17")])
        .remedy(WITH_GO);
/// Prometheus' node exporter.
pub static NODE_EXPORTER: Dependency = Dependency::new(
    &["prometheus-node-exporter", "node_exporter"],
    &[Probe::version("node_exporter", "^1.5")],
);
/// Alertmanager.
pub static ALERTMANAGER: Dependency = Dependency::new(
    &["alertmanager", "prometheus-alertmanager"],
    &[Probe::version("Alertmanager", ">=0.25, <1")],
);
/// Thanos.
pub static THANOS: Dependency =
    Dependency::new(&["thanos"], &[Probe::version("Thanos", "~0.42")]).remedy(WITH_GO);
/// Cortex.
pub static CORTEX: Dependency =
    Dependency::new(&["cortex"], &[Probe::version("Cortex", "~1.21")]).remedy(WITH_PEERS);
/// A single node of VictoriaMetrics.
pub static VICTORIA_METRICS: Dependency =
    Dependency::new(&["victoria-metrics"], &[Probe::version("VictoriaMetrics", "~1.154")])
        .remedy(WITH_PEERS);
/// The agent of VictoriaMetrics.
pub static VMAGENT: Dependency =
    Dependency::new(&["vmagent"], &[Probe::version("vmagent", "~1.154")]).remedy(WITH_PEERS);
/// Sloth, a generator of SLO rules.
pub static SLOTH: Dependency =
    Dependency::new(&["sloth"], &[Probe::run("Sloth", "~0.16", &["version"])]).remedy(WITH_SLOTH);
/// The OpenTelemetry Collector in `tests/collector`.
pub static COLLECTOR: Dependency =
    Dependency::new(&["collector"], &[Probe::version("the OpenTelemetry Collector", "~0.167")])
        .remedy(WITH_GO);

/// SeaweedFS.
pub static SEAWEEDFS: Dependency =
    Dependency::new(&["weed"], &[Probe::run("SeaweedFS", "~4.18", &["version"])])
        .remedy(WITH_MICROMAMBA);
/// The Kubernetes API server.
pub static KUBE_APISERVER: Dependency =
    Dependency::new(&["kube-apiserver"], &[Probe::version("kube-apiserver", "~1.34")])
        .remedy(WITH_MICROMAMBA);
/// etcd.
pub static ETCD: Dependency =
    Dependency::new(&["etcd"], &[Probe::version("etcd", "^3.4")]).remedy(WITH_MICROMAMBA);
/// Helm.
pub static HELM: Dependency =
    Dependency::new(&["helm"], &[Probe::run("Helm", "^4", &["version", "--short"])])
        .remedy(WITH_MICROMAMBA);

/// Python without additional packages.
pub static PYTHON: Dependency = Dependency::new(&["python3"], &[Probe::version("Python", "^3.15")])
    .remedy("install Python 3.15");
/// Python with moto, an S3 emulator.
pub static MOTO: Dependency =
    Dependency::new(&["python3"], &[Probe::python("moto", "~5.2", "moto.server")]);
/// Python with pyarrow and DuckDB.
pub static PARQUET_READERS: Dependency = Dependency::new(
    &["python3"],
    &[Probe::python("pyarrow", "^27", "pyarrow.parquet"), Probe::python("duckdb", "^2", "duckdb")],
);
/// Python with the OpenTelemetry SDK.
pub static OPENTELEMETRY_PYTHON: Dependency = Dependency::new(
    &["python3"],
    &[Probe::python("opentelemetry-exporter-otlp", "^1.46", "opentelemetry.exporter.otlp")],
);
/// Python with the Prometheus client library.
pub static PROMETHEUS_CLIENT: Dependency = Dependency::new(
    &["python3"],
    &[Probe::python("prometheus-client", "~0.27", "prometheus_client")],
);

/// Node.js with Azurite, an Azure Storage emulator.
pub static AZURITE: Dependency = Dependency::new(
    &["node"],
    &[NODE_JS, Probe::npm("Azurite", "~3.38", "node/node_modules/azurite")],
)
.remedy(WITH_NODE);
/// Node.js with the OpenTelemetry SDK.
pub static OPENTELEMETRY_JS: Dependency = Dependency::new(
    &["node"],
    &[NODE_JS, Probe::npm("OpenTelemetry", "^3.2", "node/node_modules/@opentelemetry/sdk-metrics")],
)
.remedy(WITH_NODE);
/// Node.js with the Prometheus plugin of Perses, in `perses/plugin.cjs` in the tools directory.
pub static PERSES_PLUGIN: Dependency =
    Dependency::new(&["node"], &[NODE_JS, Probe::npm("the Perses plugin", "~0.58", "perses")])
        .remedy(WITH_NODE);
/// Node.js with Playwright.
pub static PLAYWRIGHT: Dependency = Dependency::new(
    &["node"],
    &[NODE_JS, Probe::npm("Playwright", "^1.66", "node/node_modules/playwright-core")],
)
.remedy(WITH_NODE);
/// Chromium.
pub static CHROMIUM: Dependency =
    Dependency::new(&["chromium"], &[Probe::version("Chromium", ">=130")]);

/// Bash.
pub static BASH: Dependency =
    Dependency::new(&["bash"], &[Probe::version("Bash", ">=4")]).remedy("install Bash 4 or later");
/// A POSIX shell.
pub static SH: Dependency =
    Dependency::new(&["sh"], &[Probe::run("sh", ANY_VERSION, &["-c", ":"])]).remedy(AS_ROOT);
/// The OpenSSL command line tool.
pub static OPENSSL: Dependency =
    Dependency::new(&["openssl"], &[Probe::run("OpenSSL", ">=1.1", &["version"])])
        .remedy("install OpenSSL");
/// `ip` of iproute2.
pub static IP: Dependency =
    Dependency::new(&["ip"], &[Probe::run("ip", ANY_VERSION, &["-Version"])]).remedy(AS_ROOT);
/// `nsenter` of util-linux.
pub static NSENTER: Dependency =
    Dependency::new(&["nsenter"], &[Probe::version("nsenter", ">=2.23")]).remedy(AS_ROOT);
/// `mount` of util-linux.
pub static MOUNT: Dependency =
    Dependency::new(&["mount"], &[Probe::version("mount", ">=2.23")]).remedy(AS_ROOT);
/// `umount` of util-linux.
pub static UMOUNT: Dependency =
    Dependency::new(&["umount"], &[Probe::version("umount", ">=2.23")]).remedy(AS_ROOT);
/// `mkfs.ext4` of e2fsprogs.
pub static MKFS_EXT4: Dependency =
    Dependency::new(&["mkfs.ext4"], &[Probe::run("mkfs.ext4", ">=1.43", &["-V"])]).remedy(AS_ROOT);

/// Builds the oracle in the directory of the Cargo profile, which all test programs share. The
/// toolchain and all modules are available at this point, so an error is a bug in the oracle.
fn build_oracle(go: Program) -> Program {
    let program = std::env::current_exe().expect("locate the test program");
    let build_dir = program.ancestors().find(|dir| dir.ends_with("build"));
    let path = build_dir.unwrap_or(&program).with_file_name("oracle");
    let mut build = go.command();
    build.args(["-C", ORACLE_SOURCE, "build", "-p", "2", "-o"]).arg(&path);
    assert!(build.status().is_ok_and(|status| status.success()), "failed to build the oracle");
    Program::new(path)
}
