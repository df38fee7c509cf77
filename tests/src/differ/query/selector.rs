//! Generates selectors, matchers, modifiers, durations and subqueries.

use super::{Fragment, Generator, MetricKind};

const FLOATS: [&str; 5] = ["fuzz_gauge", "fuzz_small", "fuzz_sparse", "fuzz.utf8/é", "fuzz.größe"];
const HISTOGRAMS: [&str; 7] = [
    "fuzz_native",
    "fuzz_native_float",
    "fuzz_native_gauge",
    "fuzz_native_gauge_float",
    "fuzz_custom",
    "fuzz_custom_float",
    "fuzz_custom_gauge",
];
/// The classic metrics that are converted from native histograms.
const CONVERTED_BUCKETS: [&str; 3] =
    ["fuzz_custom_bucket", "fuzz_custom_float_bucket", "fuzz_custom_gauge_bucket"];
const CONVERTED_COUNTERS: [&str; 4] =
    ["fuzz_custom_count", "fuzz_custom_sum", "fuzz_custom_float_count", "fuzz_custom_bucket"];
/// Label matchers for generated selectors. Most of them match at least one series of every metric.
///
/// The last entry matches on `__name__`, so it is valid only in selectors that have no metric name
/// before the braces.
const MATCHERS: [&str; 18] = [
    "a=\"0\"",
    "a!=\"0\"",
    "b=\"x\"",
    "b=~\"x|y\"",
    "a=~\"0|1\"",
    "a=~`[01]`",
    "a!~\"2|7\"",
    "b!=\"\"",
    "a=~\".+\"",
    "none=\"\"",
    "b=~'(?i)X'",
    "job=~\"a.*\"",
    "le!=\"1\"",
    "le!~\"1.0|.Inf\"",
    "label.x!=\"é\"",
    "instance=~\"[^1]\"",
    "\"label.x\"!=\"ä\"",
    "__name__=~\"fuzz.*\"",
];

impl Generator {
    fn metric(&mut self, metric_kind: MetricKind) -> &'static str {
        // The servers enable the conversion together with the experimental functions.
        let is_converted = self.options.experimental_functions && self.random.percent(25);
        match metric_kind {
            MetricKind::Bucket if is_converted => self.random.pick(&CONVERTED_BUCKETS),
            MetricKind::Counter if is_converted => self.random.pick(&CONVERTED_COUNTERS),
            MetricKind::Float => self.random.pick(&FLOATS),
            MetricKind::Counter => "fuzz_requests_total",
            MetricKind::Histogram => self.random.pick(&HISTOGRAMS),
            MetricKind::Bucket => "fuzz_latency_bucket",
            MetricKind::Mixed => self.random.pick(&["fuzz_mixed", "fuzz_mixed", "build_info"]),
        }
    }

    fn kind_or_random(&mut self, metric_kind: Option<MetricKind>) -> MetricKind {
        metric_kind.unwrap_or_else(|| match self.random.weighted(&[40, 20, 25, 5, 10]) {
            0 => MetricKind::Float,
            1 => MetricKind::Counter,
            2 => MetricKind::Histogram,
            3 => MetricKind::Bucket,
            _ => MetricKind::Mixed,
        })
    }

    /// Generates a selector with a metric name and matchers, but no modifiers.
    pub(super) fn bare_selector(&mut self, metric_kind: Option<MetricKind>) -> String {
        let metric_kind = self.kind_or_random(metric_kind);
        if self.random.percent(5) {
            let names = match metric_kind {
                MetricKind::Histogram => "fuzz_(native|custom)",
                MetricKind::Mixed => "fuzz_(mixed|small|native)",
                _ => "fuzz_(gauge|small)",
            };
            return format!("{{__name__=~\"{names}\"{}}}", self.matchers(", ", &MATCHERS));
        }
        let name = self.metric(metric_kind);
        let named = &MATCHERS[..MATCHERS.len() - 1];
        if name.contains('/') {
            return format!("{{\"{name}\"{}}}", self.matchers(", ", named));
        }
        match self.random.weighted(&[60, 35, 5]) {
            0 if self.source_matcher.is_none() => name.to_owned(),
            0 | 1 => format!("{name}{{{}}}", self.matchers("", named)),
            _ => format!("{{__name__=\"{name}\"{}}}", self.matchers(",", &MATCHERS)),
        }
    }

    /// Generates up to two matchers from `all`. The first is preceded by `prefix`.
    fn matchers(&mut self, prefix: &str, all: &[&str]) -> String {
        let mut out = String::new();
        out.extend(self.source_matcher.iter().flat_map(|matcher| [prefix, matcher]));
        for _ in 0..self.random.weighted(&[3, 6, 1]) {
            out.push_str(if out.is_empty() { prefix } else { "," });
            out.push_str(self.random.pick(all));
        }
        if !out.is_empty() && self.random.percent(5) {
            out.push(',');
        }
        out
    }

    /// Generates an instant vector selector.
    pub(super) fn selector(&mut self, metric_kind: Option<MetricKind>) -> String {
        let selector = self.bare_selector(metric_kind);
        let extended = self.random.percent(6);
        self.add_modifiers(selector, if extended { Some("smoothed") } else { None })
    }

    /// Generates a range vector. `extended` lists the modifiers (`anchored`, `smoothed`) that are
    /// valid in this position.
    pub(super) fn matrix(
        &mut self,
        depth: u32,
        metric_kind: Option<MetricKind>,
        extended: &[&str],
    ) -> String {
        if depth > 1 && self.random.percent(30) {
            return self.subquery(depth - 1, metric_kind);
        }
        let selector = format!("{}[{}]", self.bare_selector(metric_kind), self.range());
        let modifier = if !extended.is_empty() && self.random.percent(35) {
            Some(self.random.pick(extended))
        } else if self.random.percent(1) {
            Some(self.random.pick(&["anchored", "smoothed"]))
        } else {
            None
        };
        self.add_modifiers(selector, modifier)
    }

    fn subquery(&mut self, depth: u32, metric_kind: Option<MetricKind>) -> String {
        let inner = match self.random.percent(8) {
            true => Fragment::atom(format!("vector({})", self.scalar(depth).text)),
            false => self.vector(depth, metric_kind),
        };
        let step = if self.random.percent(80) { self.subquery_step() } else { String::new() };
        let text = format!("{}[{}:{step}]", inner.parenthesized(), self.range());
        let modifiers = self.add_modifiers(String::new(), None);
        // Prometheus can misplace `@` below a negative offset (docs/design/queries.md).
        let sign = if text.contains('@') { "" } else { "-" };
        text + &modifiers.replace("offset -", &format!("offset {sign}"))
    }

    /// Generates a duration of a few rollup windows, or returns `None` if the query is not aligned.
    fn aligned_duration(&mut self) -> Option<String> {
        Some(format!("{}ms", self.grid? * self.random.choose(&[1, 1, 2, 4])))
    }

    fn subquery_step(&mut self) -> String {
        if let Some(step) = self.aligned_duration() {
            return step;
        }
        let plain = self.random.pick(&["15s", "30s", "1m", "47s", "90", "2m"]);
        self.duration_expr(plain)
    }

    /// Generates the duration of a range selector or subquery.
    fn range(&mut self) -> String {
        if let Some(grid) = self.grid {
            // Grafana adds the scrape interval to a range.
            let tail = self.random.choose(&[0, 0, 0, 0, 0, 0, 15_000, 30_000]);
            return format!("{}ms", grid * self.random.choose(&[1, 1, 2, 4]) + tail);
        }
        let plain = self.random.pick(&["1m", "2m", "5m", "5m", "10m", "90s", "3m30s", "250", "1h"]);
        self.duration_expr(plain)
    }

    /// Returns `plain`, or occasionally a duration expression that contains it.
    fn duration_expr(&mut self, plain: &str) -> String {
        if !self.random.percent(12) {
            return plain.to_owned();
        }
        match self.random.below(9) {
            0 => format!("{plain} + 30s"),
            1 => format!("2 * {plain}"),
            2 => format!("max_of(step(), {plain})"),
            3 => format!("min_of({plain}, range() + 1m)"),
            4 => format!("({plain} + step())"),
            5 => format!("-(-{plain})"),
            6 => format!("{plain} - 5s % 3"),
            7 => format!("{plain} / 2 ^ 1"),
            _ => format!("(range() / 2) + {plain}"),
        }
    }

    /// Appends the `extended` modifier and random `offset` and `@` modifiers, in random order.
    fn add_modifiers(&mut self, text: String, extended: Option<&str>) -> String {
        let mut all: Vec<String> = extended.map(str::to_owned).into_iter().collect();
        let offset = self.random.percent(12);
        if offset {
            all.push(format!("offset {}", self.offset()));
        }
        if self.random.percent(8) && !(offset && self.single_time_modifier) && !self.at_disabled {
            all.push(format!("@ {}", self.at()));
        }
        self.random.shuffle(&mut all);
        all.into_iter().fold(text, |text, m| format!("{text} {m}"))
    }

    fn offset(&mut self) -> String {
        let sign = if self.random.percent(25) { "-" } else { "" };
        if let Some(offset) = self.aligned_duration() {
            return format!("{sign}{offset}");
        }
        let plain = self.random.pick(&["30s", "1m", "5m", "10m", "45", "1m30s", "0"]);
        if self.random.percent(12) {
            let inner = self.duration_expr(plain);
            return format!("{sign}({inner})");
        }
        format!("{sign}{plain}")
    }

    fn at(&mut self) -> String {
        match self.random.weighted(&[2, 1, 1]) {
            0 => {
                let time = self.time();
                format!("{}.{:03}", time / 1000, time % 1000)
            }
            1 => "start()".to_owned(),
            _ => "end()".to_owned(),
        }
    }
}
