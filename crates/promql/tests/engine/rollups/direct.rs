//! Tests that the fast path for the columns of float series returns the same results, annotations
//! and statistics as the general path.

use std::sync::Arc;

use futures::StreamExt;
use futures::executor::block_on;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use proptest::prelude::*;
use varve_model::rollup::Resolution;
use varve_model::{Error, Histogram, HistogramSamples, Series};
use varve_promql::engine::{Cancel, Query};
use varve_promql::source::{Estimate, SelectRequest, Selection, SeriesBatch, SeriesSource};

use super::cases::expand;
use super::compare::numbers;
use super::series::series;
use super::source::{MixedSource, ResolutionChoice};
use crate::store::{self, Budget, engine};

const MINUTE: i64 = 60_000;

const TEMPLATES: &[&str] = &[
    "rate(R)",
    "increase(R)",
    "delta(R)",
    "sum_over_time(R)",
    "avg_over_time(R)",
    "min_over_time(R)",
    "max_over_time(R)",
    "count_over_time(R)",
    "present_over_time(R)",
    // The shared read also returns the kept samples.
    "max_over_time(R) + avg_over_time(R) + last_over_time(R)",
];

/// A source that can append a histogram to each series, long after the queried times. The fast path
/// does not support such a series.
struct Source {
    inner: MixedSource,
    histogram: Option<Arc<Histogram>>,
}

impl SeriesSource for Source {
    fn select(&self, request: SelectRequest) -> BoxStream<'static, Result<SeriesBatch, Error>> {
        let histogram = self.histogram.clone();
        let append = move |batch: Result<SeriesBatch, Error>| {
            let mut batch = batch?.decode()?;
            if let Some(h) = &histogram {
                batch.series.iter_mut().for_each(|s| s.histograms.push(1 << 50, Arc::clone(h), 0));
            }
            Ok(SeriesBatch::lazy(move || Ok(batch)))
        };
        self.inner.select(request).map(append).boxed()
    }

    fn count(&self, selection: Selection) -> BoxFuture<'static, Result<u64, Error>> {
        self.inner.count(selection)
    }

    fn estimate(&self, selection: Selection) -> BoxFuture<'static, Result<Estimate, Error>> {
        self.inner.estimate(selection)
    }
}

fn query() -> impl Strategy<Value = Query> {
    let shift = proptest::sample::select(&["", "", " offset 1h", " @ 7200"][..]);
    let grid = (prop_oneof![Just(5 * MINUTE), Just(60 * MINUTE)], 0i64..6, 1i64..4, 1i64..12);
    (proptest::sample::select(TEMPLATES), shift, 1i64..6, grid).prop_map(
        |(template, shift, length, (unit, start, step, steps))| {
            let text = expand(template, length * unit, shift);
            Query::range(text, start * unit, (start + step * steps) * unit, step * unit)
        },
    )
}

fn choice() -> impl Strategy<Value = ResolutionChoice> {
    prop_oneof![
        3 => any::<u64>().prop_map(ResolutionChoice::Allowed),
        1 => Just(ResolutionChoice::Only(Resolution::FiveMinutes)),
        1 => Just(ResolutionChoice::Only(Resolution::Hour)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(varve_testkit::cases(500, 5000) as u32))]

    #[test]
    fn fast_path_matches_general_path(s in series(0), query in query(), choice in choice()) {
        let floats = Series { histograms: HistogramSamples::default(), ..s };
        let histogram = store::series(&["h {{count:1 buckets:[1]}}"])[0].histograms.values[0].clone();
        let [fast, general] = [None, Some(histogram)].map(|histogram| {
            let inner = MixedSource { series: vec![floats.clone()], choice };
            let (source, budget) = (Arc::new(Source { inner, histogram }), Budget::new(usize::MAX));
            let output = block_on(engine(false).run(&query, source, budget, Cancel::default()));
            let output = output.expect("the query is valid");
            // The debug format distinguishes all floats except NaNs.
            let values = format!("{:?}", numbers(&output.value));
            let annotations = (output.warnings(&query.text), output.infos(&query.text));
            let samples = (output.stats.samples_per_step, output.stats.samples_read_per_step);
            (values, annotations, samples)
        });
        prop_assert_eq!(fast, general, "{}", &query.text);
    }
}
