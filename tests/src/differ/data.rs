//! Generates the data for one seed: about 80 series of all types, covering one or six hours.
//!
//! Each seed uses its own time slice, so that several seeds can share a server. Most series are
//! dense, but include the edge cases that break query engines: counter resets, gaps, NaN,
//! infinities, stale markers, series churn, and changes between floats and histograms.

use std::sync::Arc;

use varve_model::{Counts, DAY_MS, Histogram, Labels, Series, stale_nan};
use varve_wire::prompb::{RequestV2, compress};

use super::histograms::{self, Kind, Observer};
use super::random::Random;

const HOUR_MS: i64 = 3_600_000;
/// The start of the first time slice, in milliseconds.
const T0: i64 = 1_700_000_000_000 / SLICE_MS * SLICE_MS;
/// The time between the data of consecutive seeds, in milliseconds.
const SLICE_MS: i64 = 4 * 3_600_000;
/// The time between the stale marker that creates each series and the start of the data, in
/// milliseconds.
const CREATION_OFFSET_MS: i64 = 5 * 3_600_000 / 2;
/// The number of time slices. A seed uses the slice `seed % SLICES`.
const SLICES: u64 = 4000;
/// The number of scrapes per request. A series does not change its sample type within a request.
const SCRAPES_PER_REQUEST: usize = 8;

/// The values of the source label in distributed data.
pub const SOURCES: [&str; 3] = ["0", "1", "2"];

/// A generated sample.
#[derive(Clone, Debug)]
pub struct Sample {
    time: i64,
    /// The start timestamp in milliseconds, or 0 if it is unknown.
    start_time: i64,
    value: SampleValue,
}

#[derive(Clone, Debug)]
enum SampleValue {
    Float(f64),
    Histogram(Arc<Histogram>),
}

/// A generated series, with its samples in timestamp order.
#[derive(Clone, Debug)]
pub struct GeneratedSeries {
    labels: Labels,
    samples: Vec<Sample>,
}

/// All generated series of one seed.
#[derive(Clone, Debug)]
pub struct Data {
    /// The start of the data's time range, in milliseconds.
    pub start: i64,
    /// The end of the data's time range, in milliseconds.
    pub end: i64,
    /// Whether most queries are aligned to rollup windows.
    pub(super) aligns_queries: bool,
    /// The label that identifies the cluster or tenant of each series, if the data is distributed.
    pub(super) source_label: Option<&'static str>,
    step: i64,
    lines: Vec<GeneratedSeries>,
}

impl Data {
    /// Generates the data for `seed`.
    pub fn new(seed: u64) -> Self {
        let mut random = Random::new(seed, 1);
        let step = random.choose(&[15_000, 30_000, 30_000, 60_000]);
        let start = T0 + (seed % SLICES) as i64 * SLICE_MS;
        Self::generate(random, start, step, HOUR_MS / step)
    }

    /// Generates six hours of data around the start of `day`, which is counted from the Unix epoch.
    /// Most queries over this data are aligned, so that rollups can serve them.
    pub fn around_midnight(seed: u64, day: i64) -> Self {
        let (start, step) = (day * DAY_MS - 3 * HOUR_MS, 60_000);
        let data = Self::generate(Random::new(seed, 1), start, step, 6 * HOUR_MS / step);
        Self { aligns_queries: true, ..data }
    }

    fn generate(random: Random, start: i64, step: i64, count: i64) -> Self {
        let mut generator = DataGenerator { random, start, step, count, lines: Vec::new() };
        generator.floats();
        generator.counters();
        generator.classic();
        generator.native();
        generator.mixed();
        generator.info_metrics();
        let mut lines = generator.lines;
        lines.sort_by(|a, b| a.labels.cmp(&b.labels));
        let end = start + count * step;
        Self { start, end, aligns_queries: false, source_label: None, step, lines }
    }

    /// Returns a copy with the series shuffled and every float changed by at most one unit in the
    /// last place. The oracle's results for the copy show how sensitive a query is to rounding.
    pub fn perturbed(&self, seed: u64) -> Self {
        let mut random = Random::new(seed, 3);
        let mut perturbed = self.clone();
        for sample in perturbed.lines.iter_mut().flat_map(|l| &mut l.samples) {
            let mut shift = |v: f64| match random.below(3) {
                0 if v.is_finite() => v.next_up(),
                1 if v.is_finite() => v.next_down(),
                _ => v,
            };
            match &mut sample.value {
                SampleValue::Float(v) if *v != 0.0 => *v = shift(*v),
                SampleValue::Float(_) => {}
                SampleValue::Histogram(h) => {
                    let h = Arc::make_mut(h);
                    h.sum = shift(h.sum);
                    if let Counts::Float { positive, negative, .. } = &mut h.counts {
                        let counts = positive.iter_mut().chain(negative);
                        counts.filter(|c| **c > 0.0).for_each(|c| *c = shift(*c));
                    }
                }
            }
        }
        random.shuffle(&mut perturbed.lines);
        perturbed
    }

    /// Assigns every series to one of the [`SOURCES`], by renaming the label `a` to `source_label`.
    /// Queries over the result use that label often.
    #[must_use]
    pub fn distributed(mut self, source_label: &'static str) -> Self {
        for line in &mut self.lines {
            let mut labels = line.labels.builder();
            let source = match (line.labels.get("a"), line.labels.get("instance")) {
                // An info metric is in another source than the series of its instance.
                ("", "0") => "1",
                ("", _) => "2",
                ("3", _) => {
                    labels.set("b", "y");
                    "2"
                }
                (source, _) => source,
            };
            line.labels = labels.remove("a").set(source_label, source).build();
        }
        self.lines.sort_by(|a, b| a.labels.cmp(&b.labels));
        Self { source_label: Some(source_label), ..self }
    }

    /// Returns the samples for whose labels and timestamp `keep` returns true.
    pub fn filtered(&self, keep: impl Fn(&Labels, i64) -> bool) -> Self {
        let mut subset = self.clone();
        for GeneratedSeries { labels, samples } in &mut subset.lines {
            samples.retain(|sample| keep(labels, sample.time));
        }
        subset
    }

    /// Adds `offset_ms` to the timestamp of every sample.
    #[must_use]
    pub fn shifted(mut self, offset_ms: i64) -> Self {
        for sample in self.lines.iter_mut().flat_map(|line| &mut line.samples) {
            sample.time += offset_ms;
        }
        Self { start: self.start + offset_ms, end: self.end + offset_ms, ..self }
    }

    /// Keeps only the series that have the label `name`.
    #[must_use]
    pub fn with_label(mut self, name: &str) -> Self {
        self.lines.retain(|line| !line.labels.get(name).is_empty());
        self
    }

    /// Returns the series whose label `name` equals `value`, with that label removed.
    pub fn without_label(&self, name: &str, value: &str) -> Self {
        let mut subset = self.clone();
        subset.lines.retain(|line| line.labels.get(name) == value);
        for line in &mut subset.lines {
            line.labels = line.labels.filter(|other| other != name);
        }
        subset
    }

    /// Encodes all samples as compressed remote write 2.0 requests, in timestamp order.
    ///
    /// The first request creates every series with a stale marker, hours before the data. This
    /// fixes the series order, because the oracle reads series in creation order.
    pub fn requests(&self) -> Vec<Vec<u8>> {
        let mut creation = RequestV2::new();
        for line in &self.lines {
            let mut series = Series { labels: line.labels.clone(), ..Series::default() };
            series.floats.push(self.start - CREATION_OFFSET_MS, stale_nan(), 0);
            creation.push(&series, &[], None);
        }
        std::iter::once(compress(&creation.finish())).chain(self.sample_requests()).collect()
    }

    /// Like [`Self::requests`], for series that already exist.
    pub fn sample_requests(&self) -> Vec<Vec<u8>> {
        let span = SCRAPES_PER_REQUEST as i64 * self.step;
        (0..=(self.end - self.start) / span)
            .filter_map(|i| self.request(self.start + i * span, self.start + (i + 1) * span))
            .collect()
    }

    fn request(&self, from: i64, to: i64) -> Option<Vec<u8>> {
        let mut request = RequestV2::new();
        let mut empty = true;
        for line in &self.lines {
            let mut series = Series { labels: line.labels.clone(), ..Series::default() };
            for s in line.samples.iter().filter(|s| s.time >= from && s.time < to) {
                match &s.value {
                    SampleValue::Float(v) => series.floats.push(s.time, *v, s.start_time),
                    SampleValue::Histogram(h) => {
                        series.histograms.push(s.time, Arc::clone(h), s.start_time);
                    }
                }
            }
            if !series.is_empty() {
                request.push(&series, &[], None);
                empty = false;
            }
        }
        (!empty).then(|| compress(&request.finish()))
    }
}

/// Generates the series of one seed.
struct DataGenerator {
    random: Random,
    start: i64,
    step: i64,
    count: i64,
    lines: Vec<GeneratedSeries>,
}

impl DataGenerator {
    /// Adds a series with a random lifetime and random gaps. `next_value` returns the value and start
    /// timestamp for each scrape, or `None` to skip the scrape.
    fn line(
        &mut self,
        labels: &[(&str, &str)],
        mut next_value: impl FnMut(&mut Random, i64) -> Option<(SampleValue, i64)>,
    ) {
        let random = &mut self.random;
        let first = if random.percent(25) { random.between(0, self.count / 2) } else { 0 };
        let last = if random.percent(25) { random.between(first, self.count) } else { self.count };
        let gap = if random.percent(30) { random.between(first, last + 1) } else { -1 };
        let gap_length = random.choose(&[3, 8, 15]);
        let jitter = random.choose(&[0, 0, 7, self.step / 4]);
        let mut samples = Vec::new();
        for i in first..=last {
            let time =
                self.start + i * self.step + if jitter > 0 { random.between(0, jitter) } else { 0 };
            let Some((value, start_time)) = next_value(random, i) else { continue };
            let in_gap = gap >= 0 && i > gap && i <= gap + gap_length;
            // Half of the gaps start with a stale marker. Most series that end early also get a
            // stale marker as their last sample.
            let is_stale_marker = in_gap && gap % 2 == 0 && i == gap + 1
                || i == last && last < self.count && last % 3 > 0;
            if in_gap && !is_stale_marker || random.percent(1) {
                continue;
            }
            let value = match value {
                SampleValue::Float(_) if is_stale_marker => SampleValue::Float(stale_nan()),
                SampleValue::Histogram(_) if is_stale_marker => {
                    SampleValue::Histogram(Arc::new(histograms::stale()))
                }
                value => value,
            };
            samples.push(Sample { time, start_time, value });
        }
        let labels = Labels::from_pairs(labels.iter().copied()).expect("valid labels");
        self.lines.push(GeneratedSeries { labels, samples });
    }

    /// Adds gauges: random walks with special values, small integers that cause ties, and sparse
    /// series.
    fn floats(&mut self) {
        for a in ["0", "1", "2"] {
            for b in ["x", "y"] {
                let labels = |name| -> Vec<(&'static str, &str)> {
                    vec![("__name__", name), ("job", "api"), ("instance", a), ("a", a), ("b", b)]
                };
                let mut level = self.random.float(-50.0, 50.0);
                self.line(&labels("fuzz_gauge"), |random, _| {
                    level += random.float(-5.0, 5.0);
                    let value = match random.below(60) {
                        0 => f64::NAN,
                        1 => f64::INFINITY,
                        2 => f64::NEG_INFINITY,
                        3 => 0.0,
                        4 => -0.0,
                        5 => 1e300,
                        _ => level,
                    };
                    Some((SampleValue::Float(value), 0))
                });
                self.line(&labels("fuzz_small"), |random, _| {
                    Some((SampleValue::Float(random.between(-1, 4) as f64), 0))
                });
                let share = self.random.choose(&[5, 15, 40]);
                self.line(&labels("fuzz_sparse"), |random, i| {
                    random.percent(share).then(|| (SampleValue::Float(i as f64 / 10.0), 0))
                });
            }
        }
        for (name, x, by) in [
            ("fuzz.utf8/é", "ä", "1"),
            ("fuzz.utf8/é", "b c", "2"),
            ("fuzz.utf8/é", "", "10"),
            ("fuzz.größe", "b c", "1"),
        ] {
            self.line(
                &[("__name__", name), ("label.x", x), ("by", by), ("a", "0")],
                |random, i| Some((SampleValue::Float(i as f64 * 0.1 + random.float(0.0, 0.3)), 0)),
            );
        }
    }

    /// Adds counters with resets. Some have start timestamps.
    fn counters(&mut self) {
        for a in ["0", "1", "2"] {
            for b in ["x", "y"] {
                let (start, step) = (self.start, self.step);
                let has_start_time = self.random.percent(50);
                let is_integer = self.random.percent(50);
                let (mut total, mut start_time) = (self.random.float(0.0, 1e3).floor(), start - 1);
                let labels = [
                    ("__name__", "fuzz_requests_total"),
                    ("job", "api"),
                    ("instance", a),
                    ("a", a),
                    ("b", b),
                ];
                self.line(&labels, |random, i| {
                    if random.percent(4) {
                        total = 0.0;
                        start_time = start + i * step - random.between(1, step);
                    }
                    let increase = random.choose(&[0.0, 1.0, 3.0, 17.0]);
                    total += if is_integer { increase } else { increase * 1.1 };
                    Some((SampleValue::Float(total), if has_start_time { start_time } else { 0 }))
                });
            }
        }
    }

    /// Adds classic histograms. One has no `+Inf` bucket, and one has invalid `le` values.
    fn classic(&mut self) {
        for (a, bounds) in [
            ("0", &["0.1", "0.5", "1", "5", "+Inf"][..]),
            ("1", &["-1", "0", "0.5", "1", "+Inf"]),
            ("2", &["0.1", "1", "10"]),
            ("3", &["0.5", "1.0", "+Inf", "NaN", "odd"]),
        ] {
            let rates: Vec<f64> =
                bounds.iter().map(|_| self.random.float(0.0, 3.0).floor()).collect();
            let float = self.random.percent(30);
            for (i, le) in bounds.iter().enumerate() {
                let rate: f64 = rates[..=i].iter().sum();
                let mut total = 0.0;
                self.line(
                    &[("__name__", "fuzz_latency_bucket"), ("a", a), ("le", le)],
                    |random, _| {
                        if random.percent(1) {
                            total = 0.0;
                        }
                        total +=
                            rate * if float { 0.3 } else { 1.0 } * random.choose(&[1.0, 1.0, 2.0]);
                        Some((SampleValue::Float(total), 0))
                    },
                );
            }
        }
    }

    /// Adds native histograms of each kind.
    fn native(&mut self) {
        for (name, custom, float, gauge) in [
            ("fuzz_native", false, false, false),
            ("fuzz_native_float", false, true, false),
            ("fuzz_native_gauge", false, false, true),
            ("fuzz_native_gauge_float", false, true, true),
            ("fuzz_custom", true, false, false),
            ("fuzz_custom_float", true, true, false),
            ("fuzz_custom_gauge", true, true, true),
        ] {
            let kind = Kind { custom, float, gauge };
            for (a, b) in [("0", "x"), ("0", "y"), ("1", "x"), ("2", "x")] {
                let mut observer = Observer::new(kind, &mut self.random);
                let steady = self.random.percent(40);
                let has_start_time = self.random.percent(30);
                let (start, step) = (self.start, self.step);
                let mut start_time = start - 1;
                self.line(&[("__name__", name), ("a", a), ("b", b)], |random, i| {
                    let event = random.below(if steady { 1000 } else { 40 });
                    if event == 0 {
                        observer.change_layout(random);
                    } else if event == 1 {
                        observer.reset();
                    }
                    if event < 2 {
                        start_time = start + i * step - random.between(1, step);
                    }
                    observer.observe(random);
                    let start_time = if has_start_time { start_time } else { 0 };
                    Some((SampleValue::Histogram(Arc::new(observer.histogram())), start_time))
                });
            }
        }
    }

    /// Adds series that switch between floats and histograms at request boundaries.
    fn mixed(&mut self) {
        for a in ["0", "1", "2"] {
            let mut kinds = Vec::new();
            for custom in [false, true] {
                let kind = Kind { custom, float: self.random.percent(50), gauge: false };
                kinds.push(Observer::new(kind, &mut self.random));
            }
            let (mut now, mut total) = (self.random.below(3), 0.0);
            self.line(&[("__name__", "fuzz_mixed"), ("a", a), ("b", "x")], |random, i| {
                if i % SCRAPES_PER_REQUEST as i64 == 0 && random.percent(40) {
                    now = random.below(3);
                }
                total += 1.5;
                let value = match kinds.get_mut(now) {
                    None => SampleValue::Float(total),
                    Some(observer) => {
                        observer.observe(random);
                        SampleValue::Histogram(Arc::new(observer.histogram()))
                    }
                };
                Some((value, 0))
            });
        }
    }

    /// Adds the metrics from which the PromQL `info` function takes labels. The `version` label of
    /// `target_info` changes at a random time.
    fn info_metrics(&mut self) {
        let middle = self.random.between(1, self.count);
        for instance in ["0", "1"] {
            for (version, old) in [("1.0", true), ("2.0", false)] {
                let labels = [
                    ("__name__", "target_info"),
                    ("job", "api"),
                    ("instance", instance),
                    ("version", version),
                    ("env", "prod"),
                ];
                self.line(&labels, |_, i| match (old, i - middle) {
                    (true, 0) if instance == "0" => Some((SampleValue::Float(stale_nan()), 0)),
                    (true, n) if n < 0 => Some((SampleValue::Float(1.0), 0)),
                    (false, n) if n >= 0 => Some((SampleValue::Float(1.0), 0)),
                    _ => None,
                });
            }
            let labels = [
                ("__name__", "build_info"),
                ("job", "api"),
                ("instance", instance),
                ("go", "1.26"),
            ];
            self.line(&labels, |_, _| Some((SampleValue::Float(1.0), 0)));
        }
    }
}

impl GeneratedSeries {
    /// Returns whether the series has a sample that is not a stale marker.
    #[cfg(test)]
    fn has_values(&self) -> bool {
        self.samples.iter().any(|s| match &s.value {
            SampleValue::Float(v) => !varve_model::is_stale(*v),
            SampleValue::Histogram(h) => !h.is_stale(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_data_is_valid_and_deterministic() {
        for seed in 0..50 {
            let data = Data::new(seed);
            assert!(data.lines.len() > 70, "{} series", data.lines.len());
            assert!(data.lines.windows(2).all(|w| w[0].labels < w[1].labels));
            let alive = data.lines.iter().filter(|l| l.has_values()).count();
            assert!(alive * 10 > data.lines.len() * 8, "{alive} of {}", data.lines.len());
            for line in data.lines.iter().chain(&data.perturbed(1).lines) {
                assert!(line.samples.windows(2).all(|w| w[0].time < w[1].time));
                for s in &line.samples {
                    if let SampleValue::Histogram(h) = &s.value {
                        h.validate().unwrap_or_else(|e| panic!("{}: {e}", line.labels));
                    }
                }
            }
            assert_eq!(
                data.requests(),
                Data::new(seed).requests(),
                "the same seed must generate the same data"
            );
        }
    }
}
