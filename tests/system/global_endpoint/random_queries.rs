//! Compares random queries through a global endpoint with the oracle.

use std::io::Write;
use std::ops::{Range, RangeInclusive};
use std::path::Path;

use varve_model::Labels;
use varve_promql::ast::ExprKind;
use varve_promql::parse::{Options, parse_expr};
use varve_tests::differ::data::Data;
use varve_tests::differ::query::{Query, subexpressions};
use varve_tests::differ::round::{self, Report, Round};
use varve_tests::differ::servers::{ServerPair, Targets};
use varve_tests::report::report;

use super::layout::{Layout, Member, Remote, TENANT_LABEL};
use super::{MinShares, thanos_history, warm_cache};
use crate::BINARY;

/// The seed of the first round, unless `VARVE_SEED` overrides it.
const SEED: u64 = 6200;
/// Maximum number of queries per round. Each round has its own processes, data and changes.
const ROUND_QUERIES: u64 = 2000;
/// The value of `federation.label`.
const CLUSTER_LABEL: &str = "a";
const MINUTE_MS: i64 = 60_000;
const MIN_SHARES: MinShares = MinShares { with_data: 50, cached: 10, sharded: 10 };

#[test]
fn random_queries_over_three_clusters_match_prometheus() {
    let start =
        |dir: &Path, _: &Data| Layout::clusters(dir, CLUSTER_LABEL, &Remote::Varve(BINARY), false);
    check(CLUSTER_LABEL, false, &MIN_SHARES, start);
}

#[test]
fn random_queries_over_three_tenants_match_prometheus() {
    check(TENANT_LABEL, false, &MIN_SHARES, |dir, _| Some(Layout::tenants(dir, false)));
}

#[test]
fn random_queries_with_experimental_features_match_prometheus() {
    let start =
        |dir: &Path, _: &Data| Layout::clusters(dir, CLUSTER_LABEL, &Remote::Varve(BINARY), true);
    check(CLUSTER_LABEL, true, &MIN_SHARES, start);
}

#[test]
fn random_queries_with_a_prometheus_cluster_match_prometheus() {
    let start =
        |dir: &Path, _: &Data| Layout::clusters(dir, CLUSTER_LABEL, &Remote::Prometheus, false);
    check(CLUSTER_LABEL, false, &MIN_SHARES, start);
}

#[test]
fn random_queries_with_thanos_behind_a_time_bound_match_prometheus() {
    // Only the steps that read no sample before the switch can be cached or sharded.
    let min_shares = MinShares { cached: 2, sharded: 2, ..MIN_SHARES };
    check(CLUSTER_LABEL, false, &min_shares, thanos_history::start);
}

#[test]
#[ignore = "long tier"]
fn random_queries_with_an_earlier_build_match_prometheus() {
    let Some(earlier) = std::env::var_os("VARVE_UPGRADE_FROM") else {
        // tests/run.sh counts this line. Unlike `eprintln!`, a direct write is not captured.
        let test = std::thread::current().name().unwrap_or_default().to_owned();
        let line = format!("\nSKIPPED {test} | no earlier build | run `make upgrade`\n");
        return std::io::stderr().write_all(line.as_bytes()).expect("report the skipped test");
    };
    let earlier = earlier.to_string_lossy();
    let start = |dir: &Path, _: &Data| {
        Layout::clusters(dir, CLUSTER_LABEL, &Remote::Varve(&earlier), false)
    };
    check(CLUSTER_LABEL, false, &MIN_SHARES, start);
}

#[test]
fn random_queries_often_select_group_and_join_by_the_source_label() {
    let (data, options) = (Data::new(SEED).distributed(TENANT_LABEL), Options::default());
    let has_label = |names: &[String]| names.iter().any(|name| name == TENANT_LABEL);
    let usage = |kind: &ExprKind| match kind {
        ExprKind::Selector(s) if s.matchers.iter().any(|m| m.name() == TENANT_LABEL) => "matcher",
        ExprKind::Aggregate(a) if has_label(&a.grouping) != a.without => "local aggregation",
        ExprKind::Aggregate(_) => "global aggregation",
        ExprKind::Binary(binary) => match &binary.matching {
            Some(m) if m.on && has_label(&m.labels) => "join on the label",
            Some(m) if m.on || has_label(&m.labels) => "join across sources",
            _ => "",
        },
        _ => "",
    };
    let queries = (0..1000).map(|number| Query::random(&data, SEED, number, &options));
    let queries: Vec<_> = queries.flat_map(|query| parse_expr(&query.text, &options)).collect();
    for (expected, min_count) in [
        ("matcher", 150),
        ("local aggregation", 100),
        ("global aggregation", 100),
        ("join on the label", 50),
        ("join across sources", 30),
    ] {
        let is_used = |expr: &&_| subexpressions(expr).iter().any(|e| usage(&e.kind) == expected);
        let count = queries.iter().filter(is_used).count();
        report(format!("{expected}: {count} of 1000 queries"));
        assert!(count >= min_count, "{expected}: only {count} of 1000 queries");
    }
}

/// Compares random queries over data that `label` distributes, with a new layout for each round.
/// `features` enables all experimental PromQL features.
fn check(
    label: &'static str,
    features: bool,
    min_shares: &MinShares,
    start: impl Fn(&Path, &Data) -> Option<Layout>,
) {
    let (cases, mut total) = (varve_testkit::cases(200, 20_000), Report::default());
    let first_seed = varve_testkit::seed().unwrap_or(SEED);
    for (seed, done) in (first_seed..).zip((0..cases).step_by(ROUND_QUERIES as usize)) {
        let dir = tempfile::tempdir().expect("create a directory");
        let data = Data::new(seed).distributed(label);
        let Some(layout) = start(dir.path(), &data) else { return };
        let numbers = 0..ROUND_QUERIES.min(cases - done);
        let options = if features { Options::all() } else { Options::default() };
        let round = Round { seed, numbers, options, broken: false, threads: 3 };
        let expected = populate(&layout, &data, &round);

        let (ours, tenant) = (layout.server(), layout.tenant());
        let pair = ServerPair::with_varve(layout.endpoint, dir.path(), &expected, features);
        let Some(pair) = pair else { return };
        pair.oracle().write(&expected.requests()).expect("write all series to the oracle");
        let mut targets = Targets::new(ours, pair.oracle(), || pair.start_perturbed_oracles());
        targets.tenant = tenant;
        let outcome = round::run(&targets, &data, &round);
        report(format!("seed {seed}: {}", outcome.summary()));
        total.merge(outcome);
    }
    let findings: Vec<String> = total.findings.iter().map(ToString::to_string).collect();
    assert!(findings.is_empty(), "{}\n{}", total.summary(), findings.join("\n\n"));
    min_shares.assert_reached(&total);
}

/// Writes `data` and warms the results caches. Then deletes samples and writes the late samples.
/// Returns the samples that remain.
///
/// A deletion may invalidate all results of its member. Most queries are therefore warmed after
/// the deletion, so that only the late samples affect them.
fn populate(layout: &Layout, data: &Data, round: &Round) -> Data {
    let changes = Changes::new(layout, data, round.seed);
    let punctual = data.filtered(|labels, time| !changes.is_late(labels, time));
    for member in &layout.members {
        member.write(member.share_of(&punctual).requests());
        member.ship();
    }
    let warm = |numbers: Range<u64>| {
        let queries = numbers.map(|number| warm_up_query(data, round, number));
        warm_cache(&layout.server(), &layout.tenant(), queries);
    };
    let third = round.numbers.end / 3;
    warm(0..third);
    changes.delete();
    warm(third..round.numbers.end);

    let late = data.filtered(|labels, time| changes.is_late(labels, time));
    for (index, member) in (round.seed..).zip(&layout.members) {
        member.write(member.share_of(&late).sample_requests());
        // The late samples of the other members stay in their heads.
        if index % 3 == 0 {
            member.ship();
        }
    }
    data.filtered(|labels, time| changes.is_late(labels, time) || !changes.is_deleted(labels, time))
}

/// Returns the query with the given number. Every second query gets an earlier, overlapping range,
/// so that only some of its steps are cached.
fn warm_up_query(data: &Data, round: &Round, number: u64) -> Query {
    let query = Query::random(data, round.seed, number, &round.options);
    if number.is_multiple_of(2) {
        return query;
    }
    Query { start: query.start - 2 * query.step, end: query.start.midpoint(query.end), ..query }
}

/// The changes that follow the first write.
struct Changes<'a> {
    /// The only member in which samples are deleted.
    deleting_member: &'a Member,
    deleted_times: RangeInclusive<i64>,
    late_times: Range<i64>,
}

impl<'a> Changes<'a> {
    fn new(layout: &'a Layout, data: &Data, seed: u64) -> Self {
        let members: Vec<_> = layout.members.iter().filter(|member| member.is_varve).collect();
        let minute = |minute: i64| data.start + minute * MINUTE_MS;
        Self {
            deleting_member: members[seed as usize % members.len()],
            deleted_times: minute(26)..=minute(41),
            late_times: minute(38)..minute(46),
        }
    }

    /// Deletes one metric completely, and a time range of other series.
    fn delete(&self) {
        self.deleting_member.delete("fuzz_sparse", None);
        self.deleting_member.delete("{b=\"x\"}", Some(self.deleted_times.clone()));
    }

    fn is_deleted(&self, labels: &Labels, time_ms: i64) -> bool {
        let is_in_range = labels.get("b") == "x" && self.deleted_times.contains(&time_ms);
        let is_selected = is_in_range || labels.metric_name() == "fuzz_sparse";
        is_selected && self.deleting_member.serves(labels, time_ms)
    }

    /// Returns whether a sample is written late. A third of the series have a gap until then, and
    /// a few of these series also lack all later samples.
    fn is_late(&self, labels: &Labels, time_ms: i64) -> bool {
        match labels.hash64() % 12 {
            0 => time_ms >= self.late_times.start,
            1..4 => self.late_times.contains(&time_ms),
            _ => false,
        }
    }
}
