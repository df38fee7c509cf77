//! Runs the cases of the engine's rollup fuzzer on every block layout.
//!
//! The binary writes the blocks. The test reads them through an in-process querier and
//! store-gateway, because the HTTP API omits fields of histograms. Each result must match the
//! result from the raw samples in memory, which have the reset hints of Prometheus' storage.

#[path = "../../../crates/promql/tests/engine/rollups/cases.rs"]
mod cases;
#[path = "../../../crates/promql/tests/engine/rollups/compare.rs"]
mod compare;
#[path = "../../../crates/promql/tests/engine/rollups/series.rs"]
mod series;
#[allow(dead_code, reason = "only the engine's tests read a single resolution")]
#[path = "../../../crates/promql/tests/engine/rollups/source.rs"]
mod source;

use std::sync::Arc;

use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use varve_model::{Labels, Series, TenantId};
use varve_promql::engine::{Engine, EngineOptions, Query};
use varve_promql::parse::Options;
use varve_tests::differ::round::APPROXIMATION_INFO;
use varve_tests::promqltest::memory::{Unlimited, with_stored_hints};
use varve_tests::promqltest::services::Services;
use varve_wire::prompb::{RequestV2, compress};

use self::cases::Case;
use super::{History, LAYOUTS, local_bucket};

fn unlimited_budget() -> Arc<Unlimited> {
    Arc::default()
}

/// Generates a case with its own metric name, so that all cases can share the same blocks.
fn generate(runner: &mut TestRunner, number: u64) -> Case {
    let mut case = cases::case().new_tree(runner).expect("generate a case").current();
    let name = format!("m{number}_total");
    case.query.text = case.query.text.replace("m_total", &name).into();
    for series in &mut case.series {
        let labels =
            Labels::from_pairs([("__name__", name.as_str()), ("a", series.labels.get("a"))]);
        series.labels = labels.expect("valid labels");
    }
    case
}

/// Encodes all samples as four requests. Every third case has samples in each of them, in turns of
/// seven minutes. The other cases are in the first request, so they never have late samples.
fn requests(cases: &[Case]) -> Vec<Vec<u8>> {
    let encode = |part: i64| {
        let mut request = RequestV2::new();
        for (number, case) in cases.iter().enumerate() {
            let includes = |time: i64| part == if number % 3 == 0 { time / 420_000 % 4 } else { 0 };
            let parts = case.series.iter().map(|series| filter_samples(series, includes));
            parts
                .filter(|series| !series.is_empty())
                .for_each(|series| request.push(&series, &[], None));
        }
        compress(&request.finish())
    };
    (0..4).map(encode).collect()
}

fn filter_samples(series: &Series, includes: impl Fn(i64) -> bool) -> Series {
    let Series { labels, floats, histograms } = series;
    let mut part = Series { labels: labels.clone(), ..Series::default() };
    for (i, time) in floats.times.iter().enumerate().filter(|(_, time)| includes(**time)) {
        part.floats.push(*time, floats.values[i], floats.start(i));
    }
    for (i, time) in histograms.times.iter().enumerate().filter(|(_, time)| includes(**time)) {
        part.histograms.push(*time, Arc::clone(&histograms.values[i]), histograms.start(i));
    }
    part
}

#[test]
fn rollup_results_match_raw_results_on_every_layout() {
    let rng_seed = RngSeed::Fixed(varve_tests::seed::seed("rollups in blocks"));
    let mut runner = TestRunner::new(Config { rng_seed, ..Config::default() });
    let engine = Engine::new(EngineOptions { parse: Options::all(), ..EngineOptions::default() });
    let tenant = TenantId::new("anonymous").expect("valid tenant ID");
    let mut failures = Vec::new();
    for layout in LAYOUTS {
        let numbers = 0..varve_testkit::cases(400, 3000);
        let cases: Vec<Case> = numbers.map(|number| generate(&mut runner, number)).collect();
        let dir = tempfile::tempdir().expect("create a directory");
        let history = History { requests: &requests(&cases), days: 0..7, first_raw_day: 2 };
        let mut varve = layout.store(dir.path(), &history);
        varve.ship();
        varve.kill();

        let services = Services::on_bucket(&format!("file://{}", local_bucket(&varve).display()));
        let mut compared = 0;
        for case in &cases {
            let query =
                Query { start_timestamps: Some(case.start_timestamps), ..case.query.clone() };
            let stored = services.query(&engine, tenant.clone(), &query);
            let mut infos = stored.iter().flat_map(|output| output.infos(&query.text));
            if layout.raw_expiry && infos.any(|info| info.contains(APPROXIMATION_INFO)) {
                continue;
            }
            compared += 1;
            let raw = case.run_query(&with_stored_hints(&case.series), false);
            if let Err(difference) = compare::outputs(case, &raw, &stored) {
                failures.push(format!("{}: {query:?}\n  {difference}", layout.name));
            }
        }
        assert!(
            compared * 2 > cases.len(),
            "{}: only {compared} results were compared",
            layout.name
        );
    }
    assert!(failures.is_empty(), "{} failures:\n{}", failures.len(), failures.join("\n\n"));
}
