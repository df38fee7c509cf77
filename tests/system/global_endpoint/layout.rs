//! Starts the clusters or tenants behind a global endpoint, and changes their data.

use std::any::Any;
use std::ops::RangeInclusive;
use std::path::Path;

use varve_model::Labels;
use varve_tests::client::V2;
use varve_tests::differ::data::{Data, SOURCES};
use varve_tests::differ::servers::{FEATURES, Server, tenant_client};
use varve_tests::http;
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::varve::Varve;

use crate::BINARY;

pub(super) const TENANT_LABEL: &str = "__tenant_id__";

/// A global endpoint and the members that it reads.
pub(super) struct Layout {
    pub(super) endpoint: Varve,
    /// The members. The first member is in the cluster of the endpoint.
    pub(super) members: Vec<Member>,
    /// The other processes, which end when the layout is dropped.
    pub(super) _processes: Vec<Box<dyn Any>>,
}

/// One tenant in one cluster.
pub(super) struct Member {
    server: Server,
    tenant: String,
    pub(super) is_varve: bool,
    pub(super) share: Share,
}

/// The samples that a member serves.
pub(super) enum Share {
    /// The series with this label name and value. The member stores them without the label.
    Label(&'static str, String),
    /// The samples after this time, in milliseconds since the epoch.
    After(i64),
}

/// The software of a remote cluster.
pub(super) enum Remote<'a> {
    /// Varve, with the path of its binary.
    Varve(&'a str),
    Prometheus,
}

/// Returns the configuration of a cluster with forced shards, which ships only on request.
/// `features` enables all experimental PromQL features.
pub(super) fn config(shards: u32, features: bool) -> String {
    let features = if features { FEATURES } else { "[]" };
    format!(
        "server: {{admin_api: true}}\ningester: {{shipped_retention: 0, cut_delay: 1000000h}}\n\
         querier: {{max_concurrent: 100, features: {features}, \
         sharding: {{forced_shards: {shards}, split_interval: 20m}}}}\n"
    )
}

impl Layout {
    /// Starts three clusters with different numbers of shards. The second cluster runs `remote`.
    /// `label` is the value of `federation.label`. Returns `None` if the oracle is required but
    /// unavailable.
    pub(super) fn clusters(
        dir: &Path,
        label: &'static str,
        remote: &Remote<'_>,
        features: bool,
    ) -> Option<Self> {
        let [first, second, third] = SOURCES.map(|value| Share::Label(label, value.into()));
        let start = |binary, name, shards| {
            Varve::new(binary, name, dir).config(&config(shards, features)).started()
        };
        let (second, second_process): (_, Box<dyn Any>) = match remote {
            Remote::Varve(binary) => {
                let varve = start(*binary, "second", 4);
                (Member::varve(&varve, second), Box::new(varve))
            }
            Remote::Prometheus => {
                let dir = dir.join("second");
                std::fs::create_dir(&dir).expect("create a directory");
                let options =
                    OracleOptions { all_features: features, head_only: true, ..Default::default() };
                let prometheus = Oracle::start(&dir, &options)?;
                (Member::prometheus(&prometheus, second), Box::new(prometheus))
            }
        };
        let third_process = start(BINARY, "third", 1);
        let third = Member::varve(&third_process, third);

        let entries = [(SOURCES[1], &second), (SOURCES[2], &third)].map(|(value, member)| {
            let kind = if member.is_varve { "varve" } else { "prometheus" };
            format!("{{label_value: '{value}', kind: {kind}, url: '{}'}}", member.server.url)
        });
        let config = format!(
            "{}federation: {{label: {label}, label_value: '{}', clusters: [{}]}}",
            config(2, features),
            SOURCES[0],
            entries.join(", ")
        );
        let endpoint = Varve::new(BINARY, "first", dir).config(&config).started();
        let members = vec![Member::varve(&endpoint, first), second, third];
        Some(Self { endpoint, members, _processes: vec![second_process, Box::new(third_process)] })
    }

    /// Starts one cluster with three tenants.
    pub(super) fn tenants(dir: &Path, features: bool) -> Self {
        let endpoint = Varve::new(BINARY, "varve", dir).config(&config(4, features)).started();
        let member = |tenant: &str| Member {
            tenant: tenant.to_owned(),
            ..Member::varve(&endpoint, Share::Label(TENANT_LABEL, tenant.to_owned()))
        };
        Self { members: SOURCES.map(member).into(), endpoint, _processes: Vec::new() }
    }

    /// Returns the server that receives the queries.
    pub(super) fn server(&self) -> Server {
        self.members[0].server.clone()
    }

    /// Returns the `X-Scope-OrgID` header that selects all members.
    pub(super) fn tenant(&self) -> String {
        let mut tenants: Vec<&str> = self.members.iter().map(|member| &*member.tenant).collect();
        tenants.dedup();
        tenants.join("|")
    }

    /// Replaces all members with empty tenants, whose names start with `prefix`.
    pub(super) fn switch_tenants(&mut self, prefix: &str) {
        for (member, source) in self.members.iter_mut().zip(SOURCES) {
            member.tenant = prefix.to_owned();
            if let Share::Label(TENANT_LABEL, value) = &mut member.share {
                member.tenant += &format!("-{source}");
                value.clone_from(&member.tenant);
            }
        }
    }
}

impl Member {
    pub(super) fn varve(varve: &Varve, share: Share) -> Self {
        let server = Server { url: varve.url(""), write_path: "/api/v1/write".to_owned() };
        Self { server, tenant: "anonymous".to_owned(), is_varve: true, share }
    }

    fn prometheus(oracle: &Oracle, share: Share) -> Self {
        let server = Server { url: oracle.url().to_owned(), write_path: "/append".to_owned() };
        Self { server, tenant: "anonymous".to_owned(), is_varve: false, share }
    }

    /// Returns whether the member serves the sample with these labels and this timestamp.
    pub(super) fn serves(&self, labels: &Labels, time_ms: i64) -> bool {
        match &self.share {
            Share::Label(name, value) => labels.get(name) == value,
            Share::After(min_ms) => time_ms > *min_ms,
        }
    }

    /// Returns the member's share of `data`, with the labels that the member stores.
    pub(super) fn share_of(&self, data: &Data) -> Data {
        match &self.share {
            Share::Label(name, value) => data.without_label(name, value),
            Share::After(_) => data.filtered(|labels, time_ms| self.serves(labels, time_ms)),
        }
    }

    /// Sends compressed remote write 2.0 requests in order.
    pub(super) fn write(&self, requests: Vec<Vec<u8>>) {
        let (client, Server { url, write_path }) = (tenant_client(&self.tenant), &self.server);
        for request in requests {
            let response = client.write(&format!("{url}{write_path}"), V2, request);
            assert_eq!(response.status / 100, 2, "failed to write to {url}: {}", response.body);
        }
    }

    /// Ships the samples of the member's cluster, unless it is a Prometheus server.
    pub(super) fn ship(&self) {
        if self.is_varve {
            let response = http::post(&format!("{}/api/v1/admin/ship", self.server.url), &[]);
            assert_eq!(response.status, 200, "failed to ship: {}", response.body);
        }
    }

    /// Deletes the samples of the series that match `selector`, in `range` or at all times.
    pub(super) fn delete(&self, selector: &str, range: Option<RangeInclusive<i64>>) {
        let seconds = |ms: i64| format!("{:.3}", ms as f64 / 1000.0);
        let bounds = range.map(|range| [*range.start(), *range.end()].map(seconds));
        let mut params = vec![("match[]", selector)];
        params.extend(bounds.iter().flat_map(|[start, end]| [("start", &**start), ("end", end)]));
        let url = format!("{}/api/v1/admin/tsdb/delete_series", self.server.url);
        let response = tenant_client(&self.tenant).post_form(&url, &params);
        assert_eq!(response.status, 204, "failed to delete {selector}: {}", response.body);
    }
}
