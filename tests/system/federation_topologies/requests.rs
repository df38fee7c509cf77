//! The readers of the endpoint and the parameters of their requests.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::choose;
use super::samples::{Forbidden, REPLICA_LABEL, Scope, TENANTS, View};
use super::servers::ADMIN;
use crate::access::token;

#[derive(Clone, Copy, Debug)]
pub(super) struct Reader {
    pub(super) user: &'static str,
    pub(super) tenants: &'static [&'static str],
    pub(super) matchers: &'static str,
    pub(super) forbidden: Forbidden,
}

const FULL: Reader = Reader { user: ADMIN, tenants: &[TENANTS[0]], matchers: "", forbidden: None };
const NEGATIVE: Reader = Reader {
    user: "negative",
    matchers: "{namespace!=\"payroll\"}",
    forbidden: Some(("namespace", "payroll")),
    ..FULL
};

pub(super) const READERS: [Reader; 7] = [
    FULL,
    NEGATIVE,
    Reader { user: "positive", matchers: "{namespace=~\"shop|\"}", ..NEGATIVE },
    Reader {
        user: "regional",
        matchers: "{region!=\"r1\"}",
        forbidden: Some(("region", "r1")),
        ..FULL
    },
    Reader {
        user: "remote",
        matchers: "{region!=\"r0\"}",
        forbidden: Some(("region", "r0")),
        ..FULL
    },
    Reader { tenants: &TENANTS, ..FULL },
    Reader { tenants: &TENANTS, ..NEGATIVE },
];

/// The optional parameters of a query. Lists accept the first [`LIST_PARAMETERS`] of them.
pub(super) const PARAMETERS: [(&str, &str); 19] = [
    ("partial_response", "true"),
    ("partial_response", "false"),
    ("local_history", "true"),
    ("dedup", "false"),
    ("replicaLabels[]", "namespace"),
    ("limit", "1000"),
    ("timeout", "1m"),
    ("lookback_delta", "2m"),
    ("max_source_resolution", "0s"),
    ("max_source_resolution", "5m"),
    ("max_source_resolution", "1h"),
    ("stats", "all"),
    ("stats", "true"),
    ("explain", "true"),
    ("analyze", "true"),
    ("cost", "true"),
    ("max_series", "100000"),
    ("max_samples_read", "10000000"),
    ("max_query_duration", "1m"),
];
pub(super) const LIST_PARAMETERS: usize = 6;

/// The parameters that change which samples a request reads.
const VIEW_PARAMETERS: [&str; 3] = ["local_history", "dedup", "replicaLabels[]"];

/// The readers of one topology and their choice among [`VIEW_PARAMETERS`]. Each combination of them
/// needs its own oracle.
pub(super) struct Audience {
    readers: Vec<Reader>,
    view_parameter: &'static str,
}

/// A reader with some of the [`PARAMETERS`].
#[derive(Debug)]
pub(super) struct Request {
    pub(super) reader: Reader,
    pub(super) parameters: Vec<(&'static str, &'static str)>,
}

impl Reader {
    /// Returns the settings of the user, in YAML.
    pub(super) fn permissions(&self) -> String {
        match self.matchers {
            "" => "tenants: ['*'], allow: [read, write, admin]".to_owned(),
            matchers => format!("tenants: ['*'], allow: [read], matchers: '{matchers}'"),
        }
    }

    /// Returns whether the matchers refer to the cluster label, which query plans lack.
    pub(super) fn needs_cluster_label(&self) -> bool {
        self.forbidden.is_some_and(|(name, _)| name == "region")
    }

    /// Checks that `text` names no pod of a forbidden namespace.
    pub(super) fn check_hidden(&self, text: &str) -> Result<(), String> {
        match self.forbidden {
            Some(("namespace", value)) if text.contains(&format!("{value}-")) => {
                Err(format!("the response has a forbidden series: {text}"))
            }
            _ => Ok(()),
        }
    }

    /// Returns the reader's values of the dimension Reader.
    pub(super) fn values(&self) -> Vec<String> {
        let access = if self.forbidden.is_some() { "restricted" } else { "full" };
        [access]
            .into_iter()
            .chain((self.tenants.len() > 1).then_some("several tenants"))
            .map(str::to_owned)
            .collect()
    }
}

impl Audience {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        Self {
            readers: READERS.sample(random, 3).copied().collect(),
            view_parameter: choose(random, &VIEW_PARAMETERS),
        }
    }

    /// Draws a request with some of the first `count` parameters.
    pub(super) fn draw_request(&self, random: &mut StdRng, count: usize) -> Request {
        let probability = |(name, value): (&str, &str)| match (name, value) {
            ("partial_response", "true") => 0.4,
            _ if name == self.view_parameter => 0.2,
            _ if VIEW_PARAMETERS.contains(&name) => 0.0,
            ("explain", _) => 0.02,
            _ => 0.05,
        };
        let mut parameters = PARAMETERS[..count].to_vec();
        parameters.retain(|parameter| random.random_bool(probability(*parameter)));
        parameters.dedup_by_key(|(name, _)| *name);
        if parameters.contains(&("explain", "true")) {
            parameters.retain(|(name, _)| *name != "analyze");
        }
        Request { reader: choose(random, &self.readers), parameters }
    }
}

impl Request {
    pub(super) fn get(&self, name: &str) -> Option<&'static str> {
        self.parameters.iter().find(|(own, _)| *own == name).map(|(_, value)| *value)
    }

    /// Returns the samples that the request reads from healthy stores.
    pub(super) fn view(&self) -> View {
        View {
            tenants: self.reader.tenants,
            forbidden: self.reader.forbidden,
            replica_labels: match (self.get("dedup"), self.get("replicaLabels[]")) {
                (Some(_), _) => &[],
                (None, Some(_)) => &["namespace"],
                (None, None) => &[REPLICA_LABEL],
            },
            scope: if self.get("local_history").is_some() {
                Scope::LocalHistory
            } else {
                Scope::All
            },
            fault: None,
        }
    }

    /// Adds the credentials, the tenants and the parameters to `request`.
    pub(super) fn apply(&self, request: reqwest::RequestBuilder) -> reqwest::RequestBuilder {
        let request = request.bearer_auth(token(self.reader.user)).query(&self.parameters);
        request.header("X-Scope-OrgID", self.reader.tenants.join("|"))
    }
}
