//! The servers that the fuzzer queries: Varve, the oracle and a set of perturbed oracles.
//!
//! A perturbed oracle stores the same data in a different order, with floats changed by up to one
//! unit in the last place. Its results show how much a result can vary through rounding alone.

use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use varve_testkit::dependency::{self, Program};

use super::data::Data;
use crate::client::{Client, V2};
use crate::oracle::{Oracle, OracleOptions};
use crate::varve::Varve;

/// The number of perturbed oracles.
const PERTURBED_ORACLES: u64 = 5;
const DEFAULT_TENANT: &str = "anonymous";

/// The endpoints of a server that accepts samples and serves queries.
#[derive(Clone, Debug)]
pub struct Server {
    /// The base URL.
    pub url: String,
    /// The path of the remote write 2.0 endpoint.
    pub write_path: String,
}

impl Server {
    /// Sends the remote write 2.0 requests in order, waiting for each to be acknowledged.
    ///
    /// # Errors
    /// Returns the status and body of the first unsuccessful response.
    pub fn write(&self, requests: &[Vec<u8>]) -> Result<(), String> {
        let client = client();
        let url = format!("{}{}", self.url, self.write_path);
        for (i, body) in requests.iter().enumerate() {
            let response = client.write(&url, V2, body.clone());
            if response.status / 100 != 2 {
                return Err(format!(
                    "failed to send request {i} to {url}: {} {}",
                    response.status, response.body
                ));
            }
        }
        Ok(())
    }
}

/// Returns a client for the `anonymous` tenant that reuses connections.
pub fn client() -> Client {
    tenant_client(DEFAULT_TENANT)
}

/// Returns a client for `tenant` that reuses connections.
pub fn tenant_client(tenant: &str) -> Client {
    Client::new(tenant, Duration::from_secs(120))
}

/// The two servers to compare, and perturbed oracles that are started on first use.
pub struct Targets<'a> {
    /// The server under test.
    pub ours: Server,
    /// The server that provides the expected results.
    pub oracle: Server,
    /// Whether the server under test may approximate results, because raw samples have expired.
    /// Results that report an approximation are then not compared.
    pub allows_approximations: bool,
    /// The `X-Scope-OrgID` header of the queries.
    pub tenant: String,
    perturbed_urls: OnceLock<Vec<String>>,
    start_perturbed: Box<dyn Fn() -> Vec<String> + Sync + 'a>,
}

impl<'a> Targets<'a> {
    /// Creates targets from two servers that store the same data.
    ///
    /// `start_perturbed` returns the URLs of oracles that store the output of [`Data::perturbed`].
    /// It may return an empty list.
    pub fn new(
        ours: Server,
        oracle: Server,
        start_perturbed: impl Fn() -> Vec<String> + Sync + 'a,
    ) -> Self {
        Self {
            ours,
            oracle,
            allows_approximations: false,
            tenant: DEFAULT_TENANT.to_owned(),
            perturbed_urls: OnceLock::new(),
            start_perturbed: Box::new(start_perturbed),
        }
    }

    /// Returns the URLs of the perturbed oracles, starting them on the first call.
    pub fn perturbed_oracles(&self) -> &[String] {
        self.perturbed_urls.get_or_init(|| (self.start_perturbed)())
    }
}

/// The Varve features that correspond to the oracle's `-all-features` flag.
pub const FEATURES: &str = "[promql-experimental-functions, promql-unquoted-utf8-names, promql-binop-fill-modifiers, promql-delayed-name-removal, promql-native-histograms-as-classic, use-start-timestamps]";

/// Local Varve and oracle processes for the data of one seed.
pub struct ServerPair<'a> {
    dir: &'a Path,
    data: &'a Data,
    options: OracleOptions,
    varve: Varve,
    program: &'static Program,
    oracle: Oracle,
    perturbed_oracles: OnceLock<Vec<Oracle>>,
}

impl<'a> ServerPair<'a> {
    /// Starts both servers in `dir`, without writing any data. `features` enables all experimental
    /// PromQL features. Returns `None` if Go is not installed.
    pub fn start(binary: &str, dir: &'a Path, data: &'a Data, features: bool) -> Option<Self> {
        Self::start_sharded(binary, dir, data, features, "{}")
    }

    /// Like [`Self::start`], with `sharding` as the YAML value of `querier.sharding`.
    pub fn start_sharded(
        binary: &str,
        dir: &'a Path,
        data: &'a Data,
        features: bool,
        sharding: &str,
    ) -> Option<Self> {
        let enabled = if features { format!(", features: {FEATURES}") } else { String::new() };
        let config = format!(
            "ingester: {{shipped_retention: 0, seal_interval: 1s}}\nquerier: {{max_concurrent: 100, sharding: {sharding}{enabled}}}\n"
        );
        let varve = Varve::new(binary, "varve", dir).config(&config).started();
        Self::with_varve(varve, dir, data, features)
    }

    /// Starts only the oracle, and pairs it with a running Varve process.
    pub fn with_varve(varve: Varve, dir: &'a Path, data: &'a Data, features: bool) -> Option<Self> {
        let options =
            OracleOptions { all_features: features, head_only: true, ..OracleOptions::default() };
        let program = dependency::ORACLE.require()?;
        let oracle = Oracle::run(program, dir, &options);
        Some(Self {
            dir,
            data,
            options,
            varve,
            program,
            oracle,
            perturbed_oracles: OnceLock::new(),
        })
    }

    /// Returns Varve's endpoints.
    pub fn ours(&self) -> Server {
        Server { url: self.varve.url(""), write_path: "/api/v1/write".to_owned() }
    }

    /// Returns the Varve process.
    pub fn varve(&self) -> &Varve {
        &self.varve
    }

    /// Returns the oracle's endpoints.
    pub fn oracle(&self) -> Server {
        endpoints(&self.oracle)
    }

    /// Ships all samples in Varve's heads to blocks.
    pub fn ship(&self) {
        self.varve.ship();
    }

    /// Returns the URLs of the perturbed oracles. The first call starts them and writes their data.
    /// The processes are killed when the pair is dropped.
    pub fn start_perturbed_oracles(&self) -> Vec<String> {
        let start = |i| {
            let dir = self.dir.join(format!("perturbed-{i}"));
            std::fs::create_dir_all(&dir).expect("create a directory");
            let oracle = Oracle::run(self.program, &dir, &self.options);
            let requests = self.data.perturbed(i).requests();
            endpoints(&oracle).write(&requests).expect("write to a perturbed oracle");
            oracle
        };
        let start_all = || (0..PERTURBED_ORACLES).map(start).collect();
        let oracles = self.perturbed_oracles.get_or_init(start_all);
        oracles.iter().map(|oracle| oracle.url().to_owned()).collect()
    }
}

fn endpoints(oracle: &Oracle) -> Server {
    Server { url: oracle.url().to_owned(), write_path: "/append".to_owned() }
}
