//! Generates function calls. Arguments follow the types in the function table, with special cases
//! for functions that accept only certain values.

use varve_promql::ast::ValueType;
use varve_promql::functions::{self, Function};

use super::{Fragment, Generator, MetricKind};

impl Generator {
    /// Generates a call that returns an instant vector.
    pub(super) fn vector_call(&mut self, depth: u32, metric_kind: Option<MetricKind>) -> Fragment {
        let function = self.function(ValueType::Vector);
        Fragment::atom(self.call(function, depth, metric_kind))
    }

    /// Generates a call that returns a scalar.
    pub(super) fn scalar_call(&mut self, depth: u32) -> Fragment {
        let function = self.function(ValueType::Scalar);
        Fragment::atom(self.call(function, depth, None))
    }

    fn function(&mut self, returns: ValueType) -> &'static Function {
        let is_candidate = |f: &&Function| {
            f.returns == returns && (self.options.experimental_functions || !f.experimental)
        };
        let all: Vec<&Function> = functions::all().iter().filter(is_candidate).collect();
        self.random.choose(&all)
    }

    fn call(
        &mut self,
        function: &'static Function,
        depth: u32,
        metric_kind: Option<MetricKind>,
    ) -> String {
        let mut types = function.args.to_vec();
        match function.variadic {
            0 => {}
            1 => {
                if self.random.percent(35) {
                    types.pop();
                }
            }
            // The last argument can repeat up to `n` times. A value of -1 means that there is no
            // limit.
            n => {
                let max_repeats = if n < 0 { 3 } else { n as usize };
                let last = types.pop();
                let repeats = self.random.below(max_repeats.min(4) + 1);
                types.extend(std::iter::repeat_n(last, repeats).flatten());
            }
        }
        let metric_kind =
            Self::preferred_kind(function.name, self.random.percent(70)).or(metric_kind);
        let args: Vec<String> = types
            .iter()
            .enumerate()
            .map(|(i, kind)| self.argument(function.name, i, *kind, depth - 1, metric_kind))
            .collect();
        format!("{}({})", function.name, args.join(", "))
    }

    /// Returns the kind of metric that `function` is designed for, or `None` if any kind will do.
    ///
    /// If `usual` is false, returns a less typical choice, such as classic buckets instead of
    /// native histograms.
    fn preferred_kind(function: &str, usual: bool) -> Option<MetricKind> {
        match function {
            "histogram_quantile" | "histogram_fraction" | "histogram_quantiles" if !usual => {
                Some(MetricKind::Bucket)
            }
            name if name.starts_with("histogram_") => Some(MetricKind::Histogram),
            "rate" | "increase" | "irate" | "resets" if usual => Some(MetricKind::Counter),
            "info" => Some(MetricKind::Float),
            _ => None,
        }
    }

    fn argument(
        &mut self,
        function: &str,
        position: usize,
        kind: ValueType,
        depth: u32,
        metric_kind: Option<MetricKind>,
    ) -> String {
        // In `timestamp(x @ t offset d)`, Prometheus applies the offset when it reads samples but
        // ignores it during evaluation (docs/reference/known-limitations.md).
        let reads_timestamps = matches!(function, "timestamp" | "start_timestamp");
        let previous = std::mem::replace(&mut self.single_time_modifier, reads_timestamps);
        let text = self.typed_argument(function, position, kind, depth, metric_kind);
        self.single_time_modifier = previous;
        text
    }

    fn typed_argument(
        &mut self,
        function: &str,
        position: usize,
        kind: ValueType,
        depth: u32,
        metric_kind: Option<MetricKind>,
    ) -> String {
        match kind {
            ValueType::Vector if function == "info" && position == 1 => self.info_selector(),
            ValueType::Vector
                if matches!(function, "timestamp" | "absent" | "start_timestamp")
                    && self.random.percent(60) =>
            {
                self.selector(metric_kind)
            }
            ValueType::Vector => self.vector(depth, metric_kind).text,
            ValueType::Matrix => {
                let extended: &[&str] = match function {
                    "rate" | "increase" | "delta" => &["anchored", "smoothed"],
                    "changes" | "resets" => &["anchored"],
                    _ => &[],
                };
                self.matrix(depth, metric_kind, extended)
            }
            ValueType::Scalar => self.scalar_argument(function, depth),
            ValueType::String => self.string_argument(function, position),
        }
    }

    fn scalar_argument(&mut self, function: &str, depth: u32) -> String {
        if self.random.percent(12) {
            return self.scalar(depth).text;
        }
        match function {
            "histogram_quantile" | "quantile_over_time" | "histogram_quantiles" => self.quantile(),
            "double_exponential_smoothing" => {
                self.random.pick(&["0.5", "0.1", "0.9", "0.3", "1", "0"]).to_owned()
            }
            "integral" => self.random.pick(&["0", "1", "2", "3", "0.5"]).to_owned(),
            "round" => self.random.pick(&["0.1", "5", "1", "0.3", "-2", "0"]).to_owned(),
            "predict_linear" => self.random.pick(&["60", "3600", "-100", "5m"]).to_owned(),
            "histogram_fraction" => self
                .random
                .pick(&["-Inf", "-1", "0", "0.3", "1", "2", "5", "Inf", "NaN"])
                .to_owned(),
            _ => self.number(),
        }
    }

    fn string_argument(&mut self, function: &str, position: usize) -> String {
        let all: &[&str] = match (function, position) {
            ("label_replace", 1) => &["\"a\"", "\"new\"", "'x.y'", "\"__name__\"", "\"b\""],
            ("label_replace", 2) => {
                &["\"$1\"", "\"${1}-z\"", "\"$name\"", "\"\"", "\"v\"", "'$0$2'"]
            }
            ("label_replace", 3) => &["\"a\"", "\"b\"", "\"instance\"", "\"none\"", "\"label.x\""],
            ("label_replace", _) => &["\"(.*)\"", "'(?P<name>.)'", "\"[0-9]+\"", "``", "\"x|(y)\""],
            ("label_join", 1) => &["\"new\"", "\"a\"", "\"__name__\"", "'x.y'"],
            ("label_join", 2) => &["\"-\"", "\"\"", "', '"],
            ("histogram_quantiles", _) => &["\"quantile\"", "\"q\"", "\"a\""],
            _ => &["\"a\"", "\"b\"", "\"le\"", "\"label.x\"", "\"none\"", "\"instance\""],
        };
        self.random.pick(all).to_owned()
    }

    fn info_selector(&mut self) -> String {
        let all = [
            "{version=~\".+\"}",
            "{version=\"1.0\"}",
            "{env=\"prod\"}",
            "{__name__=\"build_info\"}",
            "{__name__=~\"(target|build)_info\"}",
            "{__name__=~\".+_info\", go=~\".*\"}",
            "{env=~\".*\"}",
            "{}",
            "{__name__!=\"target_info\"}",
        ];
        self.random.pick(&all).to_owned()
    }
}
