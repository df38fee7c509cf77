//! Draws PromQL expressions whose evaluation can be divided among clusters in different ways.

use rand::RngExt;
use rand::rngs::StdRng;

use super::choose;
use super::requests::Reader;
use super::topology::{Data, HOUR_MS, REGIONS, Topology};

/// The data that an exact result needs, from the coarsest to the finest.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
pub(super) enum Detail {
    /// The aggregates of whole windows, which imported rollups have.
    Aggregates,
    /// The aggregates and the kept samples of whole windows.
    Rollups,
    Raw,
}

impl Detail {
    pub(super) fn of(data: Data) -> Self {
        match data {
            Data::Head | Data::Blocks => Self::Raw,
            Data::Rollups => Self::Rollups,
            Data::ImportedRollups => Self::Aggregates,
        }
    }
}

/// Expressions over one selector. `{}` represents its matchers and `~` its modifiers.
const LEAVES: [(&str, Detail); 19] = [
    ("count_over_time(load{}[1h]~)", Detail::Aggregates),
    ("count_over_time(load{}[6h]~)", Detail::Aggregates),
    ("sum_over_time(load{}[2h]~)", Detail::Aggregates),
    ("avg_over_time(load{}[2h]~)", Detail::Aggregates),
    ("max_over_time(load{}[3h]~)", Detail::Aggregates),
    ("min_over_time(load{}[1h]~)", Detail::Aggregates),
    ("max_over_time(pod:load{}[2h]~)", Detail::Aggregates),
    ("load{}~", Detail::Rollups),
    ("timestamp(load{}~)", Detail::Rollups),
    ("changes(load{}[2h]~)", Detail::Rollups),
    ("delta(load{}[2h]~)", Detail::Rollups),
    ("rate(requests_total{}[1h]~)", Detail::Rollups),
    ("increase(requests_total{}[4h]~)", Detail::Rollups),
    ("irate(requests_total{}[1h]~)", Detail::Rollups),
    ("resets(requests_total{}[4h]~)", Detail::Rollups),
    ("rate(requests_total{}[7m]~)", Detail::Raw),
    ("quantile_over_time(0.9, load{}[2h]~)", Detail::Raw),
    ("max_over_time(load{}[1h:7m]~)", Detail::Raw),
    // The last entry needs the experimental features and an unrestricted reader.
    ("info(load{}~)", Detail::Rollups),
];

/// Expressions over the leaves `X` and `Y`.
const OPERATIONS: [&str; 17] = [
    "X",
    "X",
    "sum(X)",
    "avg(X)",
    "avg by (namespace) (X)",
    "count by (region) (X)",
    "max by (instance) (X)",
    "sum by (namespace, region) (X)",
    "quantile(0.5, X)",
    "absent(X)",
    "sum(X) or vector(0)",
    "scalar(count(X)) + sum by (region) (Y)",
    "X + on (instance, region) Y",
    "X unless on (instance) Y",
    "X and Y",
    "X / on (job) group_left () max by (job) (Y)",
    "count(X) by (region) or on () absent(Y)",
];

pub(super) struct Expression {
    pub(super) text: String,
    /// The detail that the expression needs at whole hours.
    pub(super) needs: Detail,
}

/// Returns a whole hour that has samples before it, in seconds.
pub(super) fn draw_hour(random: &mut StdRng, topology: &Topology) -> i64 {
    (topology.range.start + random.random_range(1..=8) * HOUR_MS) / 1000
}

/// Returns label matchers in braces.
pub(super) fn draw_matchers(random: &mut StdRng) -> String {
    let region = choose(random, &REGIONS);
    let matchers = [
        "",
        "",
        "",
        "region='R'",
        "region='R'",
        "region!='R'",
        "region=~'r0|R'",
        "namespace!='shop'",
        "instance=~'.*common.*'",
    ];
    format!("{{{}}}", choose(random, &matchers).replace('R', region))
}

impl Expression {
    /// Draws an expression. If `is_pinned`, its result does not depend on the evaluation time.
    pub(super) fn draw(
        random: &mut StdRng,
        topology: &Topology,
        reader: &Reader,
        is_pinned: bool,
    ) -> Self {
        let has_info = topology.has_features && reader.forbidden.is_none();
        let (mut text, mut needs) = (choose(random, &OPERATIONS).to_owned(), Detail::Aggregates);
        for name in ["X", "Y"].into_iter().filter(|name| text.contains(name)).collect::<Vec<_>>() {
            let (leaf, detail) = choose(random, &LEAVES[..LEAVES.len() - usize::from(!has_info)]);
            let at = format!(" @ {}", draw_hour(random, topology));
            let modifier =
                if is_pinned { &at } else { choose(random, &["", "", "", " offset 1h", &at]) };
            text = text
                .replace(name, &leaf.replace('~', modifier).replace("{}", &draw_matchers(random)));
            needs = if detail > needs { detail } else { needs };
        }
        // The labels of `absent` come from its matchers, which include the access matchers.
        if reader.forbidden.is_some() && text.contains("absent") {
            text = format!("sum({text})");
        }
        Self { text, needs }
    }

    /// Draws an expression over the series that are being written, which all have the value 1.
    pub(super) fn draw_live(random: &mut StdRng, topology: &Topology) -> Self {
        let text = choose(random, &["avg(X)", "avg by (region) (X)", "avg(-X)"]);
        Self {
            text: text.replace('X', &format!("live @ {}", topology.live_ms / 1000)),
            needs: Detail::Aggregates,
        }
    }
}
