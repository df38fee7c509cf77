//! Builds the write requests of a cardinality spike, in which every request has new series.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use varve_model::{Counts, Histogram, ResetHint, Span};
use varve_wire::prompb::histogram_v1;
use varve_wire::prompb::v1::{Label, TimeSeries};

use crate::remote_write;

/// Number of series in each request.
pub const SERIES_PER_REQUEST: usize = 500;
/// A part of the error for series that are refused because memory is short.
pub const MEMORY_REFUSAL: &str = "not enough memory for new series";

const HISTOGRAM_BUCKETS: u32 = 160;

/// The part of a series that uses most of its memory. Every series has a unique `id` label.
#[derive(Clone, Copy, Debug)]
pub enum Shape {
    /// The series has no further labels.
    ShortLabel,
    /// The series has an incompressible label value of 2,000 bytes.
    LongLabel,
    /// The series has 30 labels with unique values of 8 bytes.
    ManyLabels,
    /// The series has a label name that no other series has.
    UniqueLabelName,
    /// The samples are native histograms with 160 buckets.
    NativeHistogram,
}

impl Shape {
    /// All shapes.
    pub const ALL: [Self; 5] = [
        Self::ShortLabel,
        Self::LongLabel,
        Self::ManyLabels,
        Self::UniqueLabelName,
        Self::NativeHistogram,
    ];

    /// Builds a remote write 1.0 request with one sample for each of [`SERIES_PER_REQUEST`] series.
    /// `number` determines the series, which belong to the metric `spike` and have the label
    /// `request="<number>"`.
    pub fn request(self, number: usize, time_ms: i64) -> Vec<u8> {
        let mut random = StdRng::seed_from_u64(number as u64);
        let series = |_| self.series(number, time_ms, &mut random);
        remote_write::body((0..SERIES_PER_REQUEST).map(series).collect())
    }

    fn series(self, number: usize, time_ms: i64, random: &mut StdRng) -> TimeSeries {
        let (id, request) = (random_text(random, 16), number.to_string());
        let labels = [("__name__", "spike"), ("id", &id), ("request", &request)];
        let mut series = remote_write::series(&labels, &[(time_ms, 1.0)]);
        // The added names sort after the names above.
        let mut add_label = |name, bytes| {
            series.labels.push(Label { name, value: random_text(random, bytes) });
        };
        match self {
            Self::ShortLabel => {}
            Self::LongLabel => add_label("url".to_owned(), 2000),
            Self::ManyLabels => (0..30).for_each(|i| add_label(format!("tag_{i:02}"), 8)),
            Self::UniqueLabelName => add_label(format!("tag_{id}"), 8),
            Self::NativeHistogram => {
                series.samples.clear();
                series.histograms.push(histogram_v1(&random_histogram(random), time_ms));
            }
        }
        series
    }
}

fn random_text(random: &mut StdRng, length: usize) -> String {
    let mut bytes = vec![0; length];
    random.fill_bytes(&mut bytes);
    for byte in &mut bytes {
        *byte = b'a' + *byte % 26;
    }
    String::from_utf8(bytes).expect("the text is ASCII")
}

fn random_histogram(random: &mut StdRng) -> Histogram {
    let positive: Vec<f64> =
        (0..HISTOGRAM_BUCKETS).map(|_| f64::from(random.next_u32() % 1000)).collect();
    let count = positive.iter().sum();
    Histogram {
        schema: 3,
        zero_threshold: 0.0,
        sum: count,
        reset_hint: ResetHint::Unknown,
        positive_spans: vec![Span { offset: 0, length: HISTOGRAM_BUCKETS }],
        negative_spans: Vec::new(),
        custom_bounds: Vec::new(),
        counts: Counts::Float { count, zero: 0.0, positive, negative: Vec::new() },
    }
}
