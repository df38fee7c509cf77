//! Runs the PromQL scripts with their series spread over three clusters or tenants.
//!
//! The additional label changes the results that the scripts expect. Each query is therefore
//! compared with an oracle that holds the same series with that label.

use std::path::Path;
use std::sync::{Arc, OnceLock};

use varve_model::{CUSTOM_BUCKETS_SCHEMA, Labels, Series, stale_nan};
use varve_promql::parse::Options;
use varve_testkit::dependency::{self, Program};
use varve_tests::differ::round::{self, Finding, Report, Round};
use varve_tests::differ::servers::{Server, Targets};
use varve_tests::oracle::{Oracle, OracleOptions};
use varve_tests::promqltest::stages::{Stage, stages};
use varve_tests::promqltest::{own_scripts, prometheus_scripts};
use varve_tests::report::report;
use varve_wire::prompb::{RequestV2, compress};

use super::layout::{Layout, Member, Remote, Share};
use super::{MinShares, warm_cache};
use crate::BINARY;

#[test]
#[ignore = "long tier"]
fn promql_scripts_over_three_clusters_match_prometheus() {
    check(|dir| Layout::clusters(dir, "cluster", &Remote::Varve(BINARY), true));
}

#[test]
#[ignore = "long tier"]
fn promql_scripts_over_three_tenants_match_prometheus() {
    check(|dir| Some(Layout::tenants(dir, true)));
}

/// Runs all scripts, each in a new layout.
fn check(start: impl Fn(&Path) -> Option<Layout>) {
    let Some(scripts) = prometheus_scripts() else { return };
    let Some(oracle) = dependency::ORACLE.require() else { return };
    let (mut total, mut failures) = (Report::default(), Vec::new());
    for path in [own_scripts(), scripts].concat() {
        let dir = tempfile::tempdir().expect("create a directory");
        let Some(mut layout) = start(dir.path()) else { return };
        let name = path.file_name().expect("the path has a file name").display();
        for (number, stage) in stages(&path).iter().enumerate() {
            layout.switch_tenants(&format!("stage-{number}"));
            let outcome = compare(&layout, oracle, stage, number);
            for Finding { number, smallest, description, .. } in &outcome.findings {
                let (line, _) = stage.queries[*number as usize];
                failures.push(format!("{name}:{line}: {smallest:?}\n  {description}"));
            }
            total.merge(outcome);
        }
        report(format!("after {name}: {}", total.summary()));
    }
    assert!(failures.is_empty(), "{}\n{}", total.summary(), failures.join("\n\n"));
    MinShares { with_data: 60, cached: 10, sharded: 5 }.assert_reached(&total);
}

/// Compares the queries of the stage with the given number. The layout must be empty.
fn compare(layout: &Layout, program: &Program, stage: &Stage, number: usize) -> Report {
    let mut shares = vec![Vec::new(); layout.members.len()];
    for series in &stage.series {
        shares[member_index(series) % layout.members.len()].push(series.clone());
    }
    populate(layout, &shares, stage, number);

    let labeled = layout.members.iter().zip(shares).flat_map(|(member, share)| {
        share.into_iter().map(|series| with_source_label(member, series))
    });
    let mut labeled: Vec<Series> = labeled.collect();
    labeled.sort_by(|a, b| a.labels.cmp(&b.labels));
    let dir = tempfile::tempdir().expect("create a directory");
    let (_oracle, oracle) = start_oracle(program, &dir.path().join("sorted"), &labeled);
    // The same series in the opposite order show which results depend on the order.
    labeled.reverse();
    let reversed = OnceLock::new();
    let start_reversed = || {
        let start = || start_oracle(program, &dir.path().join("reversed"), &labeled);
        vec![reversed.get_or_init(start).1.url.clone()]
    };
    let mut targets = Targets::new(layout.server(), oracle, start_reversed);
    targets.tenant = layout.tenant();
    let numbers = 0..stage.queries.len() as u64;
    let round = Round { seed: 0, numbers, options: Options::all(), broken: false, threads: 2 };
    round::run_queries(&targets, &round, |number| stage.queries[number as usize].1.clone())
}

/// Returns a number that assigns a series to a member.
///
/// The number ignores the metric name and `le`, so that joins find matches and classic histograms
/// stay complete. A histogram with custom buckets goes to the next member, because its conversion
/// to classic series would duplicate the series that `load_with_nhcb` also stores.
fn member_index(series: &Series) -> usize {
    let hash = series.labels.filter(|name| !matches!(name, "__name__" | "le")).hash64();
    let is_custom = series.histograms.values.iter().any(|h| h.schema == CUSTOM_BUCKETS_SCHEMA);
    usize::from(hash as u16) + usize::from(is_custom)
}

/// Writes the share of each member and warms the results caches. Afterward, one member receives its
/// last series, and another member deletes an additional series.
fn populate(layout: &Layout, shares: &[Vec<Series>], stage: &Stage, number: usize) {
    let [late, deleting] = [number, number + 1].map(|index| index % shares.len());
    let (punctual, last) = shares[late].split_at(shares[late].len().saturating_sub(1));
    if let Some(series) = stage.series.first() {
        let labels = series.labels.builder().set("deleted", "true").build();
        write(&layout.members[deleting], &[Series { labels, ..series.clone() }]);
    }
    for (index, member) in layout.members.iter().enumerate() {
        write(member, if index == late { punctual } else { &shares[index] });
        member.ship();
    }
    let queries = stage.queries.iter().map(|(_, query)| query.clone());
    warm_cache(&layout.server(), &layout.tenant(), queries);
    write(&layout.members[late], last);
    if !stage.series.is_empty() {
        layout.members[deleting].delete("{deleted=\"true\"}", None);
    }
}

fn write(member: &Member, series: &[Series]) {
    if !series.is_empty() {
        member.write(vec![request(series)]);
    }
}

/// Adds the label that identifies `member`, and renames an existing label of the same name.
fn with_source_label(member: &Member, series: Series) -> Series {
    let Share::Label(name, value) = &member.share else { return series };
    let mut labels = series.labels.builder();
    labels.set(&format!("original_{name}"), series.labels.get(name)).set(name, value);
    Series { labels: labels.build(), ..series }
}

/// Starts an oracle that reads `series` in the given order.
fn start_oracle(program: &Program, dir: &Path, series: &[Series]) -> (Oracle, Server) {
    std::fs::create_dir(dir).expect("create a directory");
    let options = OracleOptions {
        all_features: true,
        head_only: true,
        day_chunks: true,
        ..OracleOptions::default()
    };
    let oracle = Oracle::run(program, dir, &options);
    let server = Server { url: oracle.url().to_owned(), write_path: "/append".to_owned() };
    server.write(&[request(&single_samples(series))]).expect("write all series to the oracle");
    (oracle, server)
}

/// Returns one series per sample, in timestamp order, because the oracle refuses old samples. A
/// stale marker before the first timestamp creates each series.
fn single_samples(all: &[Series]) -> Vec<Series> {
    let mut samples = Vec::new();
    let mut add = |labels: &Labels, time: i64, push: &dyn Fn(&mut Series)| {
        let mut series = Series { labels: labels.clone(), ..Series::default() };
        push(&mut series);
        samples.push((time, series));
    };
    for Series { labels, floats, histograms } in all {
        add(labels, -1, &|series| series.floats.push(-1, stale_nan(), 0));
        for (i, (&time, &value)) in floats.times.iter().zip(&floats.values).enumerate() {
            add(labels, time, &|series| series.floats.push(time, value, floats.start(i)));
        }
        for (i, (&time, value)) in histograms.times.iter().zip(&histograms.values).enumerate() {
            let start = histograms.start(i);
            add(labels, time, &|series| series.histograms.push(time, Arc::clone(value), start));
        }
    }
    samples.sort_by_key(|(time, _)| *time);
    samples.into_iter().map(|(_, series)| series).collect()
}

fn request(series: &[Series]) -> Vec<u8> {
    let mut request = RequestV2::new();
    series.iter().for_each(|one| request.push(one, &[], None));
    compress(&request.finish())
}
