//! Builders for seeds, the inputs from which the fuzzer starts.

use std::sync::Arc;

use varve_model::{
    Counts, Exemplar, Histogram, Labels, ResetHint, Series, Span, TenantId, WINDOW_MS,
};
use varve_wire::batch::{BatchSeries, SeriesId, WriteBatch};

/// The current time in the checks, which is the end of a two-hour window.
pub(crate) const NOW_MS: i64 = 238_889 * WINDOW_MS;

/// The seeds of one target.
pub(crate) type Seeds = Vec<Vec<u8>>;

/// Returns one seed for each input.
pub(crate) fn each<T: AsRef<[u8]>>(inputs: impl IntoIterator<Item = T>) -> Seeds {
    inputs.into_iter().map(|input| input.as_ref().to_vec()).collect()
}

/// Returns a seed for a target whose first input byte selects a format or options.
pub(crate) fn with_selector(selector: u8, input: impl AsRef<[u8]>) -> Vec<u8> {
    [&[selector], input.as_ref()].concat()
}

pub(crate) fn tenant() -> TenantId {
    TenantId::new("t").expect("valid tenant ID")
}

/// Returns a series with float and histogram samples.
pub(crate) fn series() -> Series {
    let labels = Labels::from_pairs([("__name__", "m"), ("job", "j")]).expect("valid labels");
    let mut series = Series { labels, ..Series::default() };
    for i in 1..4 {
        series.floats.push(i * 1000, i as f64 / 7.0, 500);
        series.histograms.push(5000 + i * 1000, Arc::new(histogram()), 500);
    }
    series
}

/// Returns a batch with float series, a histogram series and exemplars.
pub(crate) fn batch(step: i64) -> WriteBatch {
    let mut batch = WriteBatch::new(tenant());
    for n in 0..3_u8 {
        let labels = [("__name__", "m".to_owned()), ("job", "j".to_owned()), ("n", n.to_string())];
        let mut series =
            BatchSeries::new(SeriesId::New(Labels::from_pairs(labels).expect("valid labels")));
        for i in 0..4 {
            let time = NOW_MS - 60_000 + step * 8000 + i * 1000;
            if n == 2 {
                series.histograms.push(time, Arc::new(histogram()), 0);
            } else {
                series.floats.push(time, f64::from(n) + i as f64 / 7.0, 0);
            }
        }
        let labels = Labels::from_pairs([("trace", "a")]).expect("valid labels");
        series.exemplars.push(Exemplar { labels, value: 1.5, timestamp: NOW_MS - step * 500 });
        batch.series.push(series);
    }
    batch
}

fn histogram() -> Histogram {
    Histogram {
        schema: 1,
        zero_threshold: 0.5,
        sum: 4.5,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Int { count: 5, zero: 2, positive: vec![1, 1], negative: Vec::new() },
    }
}
