//! Generates operators, aggregations and literals, and chooses between expression types.

use varve_promql::ast::{AggregateOp, BinaryOp};

use super::{Fragment, Generator, MetricKind};

/// Labels used for grouping and vector matching.
const LABELS: [&str; 9] =
    ["a", "b", "instance", "job", "le", "by", "\"label.x\"", "bitor", "none.é"];

impl Generator {
    /// Generates an instant vector expression.
    pub(super) fn vector(&mut self, depth: u32, metric_kind: Option<MetricKind>) -> Fragment {
        if depth == 0 {
            return Fragment::atom(self.selector(metric_kind));
        }
        // Aggregations and joins determine how a query over distributed data is divided.
        let calls = if self.is_distributed { 20 } else { 40 };
        match self.random.weighted(&[8, calls, 20, 24, 5, 2, 2]) {
            0 => Fragment::atom(self.selector(metric_kind)),
            1 => self.vector_call(depth, metric_kind),
            2 => self.aggregate(depth, metric_kind),
            3 => self.binary(depth, metric_kind),
            4 => {
                let sign = self.random.pick(&["-", "-", "+"]);
                Fragment::operator(format!(
                    "{sign}{}",
                    self.vector(depth - 1, metric_kind).parenthesized()
                ))
            }
            5 => {
                let inner = self.vector(depth - 1, metric_kind);
                // Inside an aggregation parameter, Prometheus does not unwrap the parentheses in
                // `timestamp((x))` (docs/design/queries.md).
                match self.at_disabled && self.single_time_modifier {
                    true => inner,
                    false => Fragment::atom(format!("({})", inner.text)),
                }
            }
            _ => Fragment::atom(format!("vector({})", self.scalar(depth - 1).text)),
        }
    }

    /// Generates a scalar expression.
    pub(super) fn scalar(&mut self, depth: u32) -> Fragment {
        if depth == 0 {
            return Fragment::atom(self.number());
        }
        match self.random.weighted(&[20, 20, 20, 10, 5]) {
            0 => Fragment::atom(self.number()),
            1 => Fragment::atom(format!("scalar({})", self.single(depth - 1))),
            2 => self.scalar_call(depth),
            3 => self.scalar_binary(depth),
            _ => Fragment::operator(format!("-{}", self.scalar(depth - 1).parenthesized())),
        }
    }

    /// Generates an instant vector that usually has one element.
    fn single(&mut self, depth: u32) -> String {
        if self.random.percent(70) {
            let inner = self.vector(depth, None).text;
            format!("{}({inner})", self.random.pick(&["sum", "max", "avg", "count"]))
        } else {
            self.vector(depth, None).text
        }
    }

    /// Generates a number literal, usually a small one.
    pub(super) fn number(&mut self) -> String {
        let all = [
            "0", "1", "2", "3", "0.5", "10", "1e3", ".25", "-1", "0x1F", "1_000", "Inf", "NaN",
            "-Inf", "5m", "1e-3", "0.1", "2.5", "07", "1e300",
        ];
        if self.random.percent(60) {
            self.random.pick(&all[..8]).to_owned()
        } else {
            self.random.pick(&all).to_owned()
        }
    }

    /// Generates a string literal with a random quoting style.
    pub(super) fn string(&mut self) -> String {
        let all = ["\"a\"", "'it\\'s'", "`raw\\d`", "\"\\u00e9\\n\\x41\"", "\"ä\"", "\"\""];
        self.random.pick(&all).to_owned()
    }

    /// Generates an aggregation parameter, such as `k` for `topk` or the ratio for `limit_ratio`.
    fn parameter(&mut self, op: AggregateOp, depth: u32) -> String {
        match op {
            AggregateOp::CountValues => {
                self.random.pick(&["\"value\"", "\"a\"", "'v.x'", "\"value\""]).to_owned()
            }
            _ if self.random.percent(6) => self.scalar_without_at(depth),
            AggregateOp::Quantile => self.quantile(),
            AggregateOp::LimitRatio => {
                self.random.pick(&["0.5", "-0.5", "0.3", "-0.7", "1", "0", "2"]).to_owned()
            }
            _ => self.random.pick(&["1", "2", "3", "5", "2.7", "0", "-1"]).to_owned(),
        }
    }

    /// Generates a scalar without `@` modifiers, for use as an aggregation parameter.
    ///
    /// In that position, Prometheus does not keep the evaluation time fixed at the `@` timestamp,
    /// but advances it with each step (docs/design/queries.md).
    fn scalar_without_at(&mut self, depth: u32) -> String {
        let before = std::mem::replace(&mut self.at_disabled, true);
        let text = self.scalar(depth).text;
        self.at_disabled = before;
        text
    }

    /// Generates a quantile, usually between 0 and 1.
    pub(super) fn quantile(&mut self) -> String {
        let all = ["0.5", "0.9", "0.99", "0.25", "0", "1", "0.333", "-0.1", "1.5", "NaN"];
        let n = if self.random.percent(85) { 7 } else { all.len() };
        self.random.pick(&all[..n]).to_owned()
    }

    fn aggregate(&mut self, depth: u32, metric_kind: Option<MetricKind>) -> Fragment {
        let all: Vec<AggregateOp> = AggregateOp::ALL
            .into_iter()
            .filter(|op| self.options.experimental_functions || !op.is_experimental())
            .collect();
        let op = self.random.choose(&all);
        let mut inner = self.vector(depth - 1, metric_kind).text;
        if op.has_param() {
            inner = format!("{}, {inner}", self.parameter(op, depth - 1));
        }
        let mut name = op.as_str().to_owned();
        if self.random.percent(3) {
            name = name.to_uppercase();
        }
        let word = self.random.pick(&["by", "by", "without"]);
        Fragment::atom(match self.random.weighted(&[40, 40, 20]) {
            0 => format!("{name}({inner})"),
            1 => format!("{name} {word} ({}) ({inner})", self.labels(3)),
            _ => format!("{name}({inner}) {word} ({})", self.labels(3)),
        })
    }

    /// Generates a comma-separated list of at most `max` labels.
    fn labels(&mut self, max: usize) -> String {
        let n = self.random.below(max + 1);
        let mut all: Vec<&str> =
            (0..n).map(|_| LABELS[self.random.weighted(&[8, 6, 3, 2, 2, 1, 1, 1])]).collect();
        if self.is_distributed && !all.contains(&"a") && self.random.percent(35) {
            all.push("a");
        }
        all.dedup();
        all.join(", ")
    }

    /// Picks a binary operator and returns it with its PromQL text. Comparisons between scalars
    /// always include the `bool` modifier.
    fn operator(&mut self, scalars: bool) -> (BinaryOp, String) {
        let is_allowed = |op: &BinaryOp| !scalars || !op.is_set() && !op.is_trim();
        let all: Vec<BinaryOp> = BinaryOp::ALL.into_iter().filter(is_allowed).collect();
        let op = self.random.choose(&all);
        let bool = op.is_comparison() && (scalars || self.random.percent(30));
        (op, format!("{}{}", op.as_str(), if bool { " bool" } else { "" }))
    }

    fn scalar_binary(&mut self, depth: u32) -> Fragment {
        let (lhs, rhs) = (self.scalar(depth - 1), self.scalar(depth - 1));
        let (_, op) = self.operator(true);
        Fragment::operator(format!("{} {op} {}", self.operand(lhs), self.operand(rhs)))
    }

    /// Formats an operand, usually in parentheses. Omitting them tests operator precedence.
    fn operand(&mut self, fragment: Fragment) -> String {
        if self.random.percent(25) { fragment.text } else { fragment.parenthesized() }
    }

    fn binary(&mut self, depth: u32, metric_kind: Option<MetricKind>) -> Fragment {
        let (op, text) = self.operator(false);
        let metric_kind = if op.is_trim() && self.random.percent(85) {
            Some(MetricKind::Histogram)
        } else {
            metric_kind
        };
        let with_scalar = !op.is_set() && (op.is_trim() || self.random.percent(45));
        if with_scalar {
            let (vector, scalar) = (self.vector(depth - 1, metric_kind), self.scalar(depth - 1));
            let scalar = self.operand(scalar);
            if op.is_trim() || self.random.percent(65) {
                return Fragment::operator(format!("{} {text} {scalar}", self.operand(vector)));
            }
            // `1 == 2 > x` would compare the scalars first.
            let vector =
                if op.is_comparison() { vector.parenthesized() } else { self.operand(vector) };
            return Fragment::operator(format!("{scalar} {text} {vector}"));
        }
        let lhs = self.vector(depth - 1, metric_kind);
        // Series are most likely to match if both sides have the same kind or are identical.
        let rhs =
            if self.random.percent(20) { lhs.clone() } else { self.vector(depth - 1, metric_kind) };
        let modifiers = self.matching(op);
        if modifiers.is_empty() {
            return Fragment::operator(format!(
                "{} {text} {}",
                self.operand(lhs),
                self.operand(rhs)
            ));
        }
        let (mut lhs, mut rhs) = (lhs.parenthesized(), rhs.parenthesized());
        // The "one" side of a many-to-one match is rarely unique by chance, so aggregate it.
        if modifiers.contains("group_") && self.random.percent(75) {
            let by = self.random.pick(&["a", "b", "a, b"]);
            let one = if modifiers.contains("group_left") { &mut rhs } else { &mut lhs };
            *one = format!("{} by ({by}) ({one})", self.random.pick(&["sum", "max", "count"]));
            let grouped = self.grouping(&modifiers, by);
            return Fragment::operator(format!("{lhs} {text} {grouped} {rhs}"));
        }
        Fragment::operator(format!("{lhs} {text} {modifiers} {rhs}"))
    }

    /// Replaces the matching clause in `modifiers` with `on (<by>)`.
    fn grouping(&mut self, modifiers: &str, by: &str) -> String {
        let rest = modifiers.find("group_").map_or("", |at| &modifiers[at..]);
        // A label cannot appear in both `on` and the group modifier.
        let rest = if by.contains('b') { rest.replace(" (b)", "") } else { rest.to_owned() };
        format!("on ({by}) {rest}")
    }

    /// Generates vector matching modifiers such as `on`, `group_left` and `fill`. The result may be
    /// empty.
    fn matching(&mut self, op: BinaryOp) -> String {
        let mut all = Vec::new();
        let grouped = !op.is_set() && self.random.percent(25);
        let mut matched_on = String::new();
        if grouped || self.random.percent(45) {
            let word = self.random.pick(&["on", "on", "ignoring"]);
            let labels = self.labels(2);
            let labels = if labels.is_empty() && self.random.percent(60) {
                "a, b".to_owned()
            } else {
                labels
            };
            all.push(format!("{word} ({labels})"));
            if word == "on" {
                matched_on = labels;
            }
        }
        if grouped {
            let side = self.random.pick(&["left", "right"]);
            // A label cannot appear in both `on` and the group modifier.
            let is_allowed = |include: &&str| {
                let mut labels = include.split([' ', '(', ',', ')']).filter(|l| !l.is_empty());
                labels.all(|l| !matched_on.split(", ").any(|m| m == l))
            };
            let include = ["", " ()", " (job)", " (b)", " (le, none)"];
            let include: Vec<&str> = include.into_iter().filter(is_allowed).collect();
            let include = self.random.pick(&include);
            all.push(format!("group_{side}{include}"));
        }
        if self.options.binop_fill && !op.is_set() && self.random.percent(25) {
            let value = self.random.pick(&["0", "1.5", "-2", "NaN", "1e9", "Inf"]);
            let other = self.random.pick(&["3", "-0.5"]);
            all.push(match self.random.below(4) {
                0 => format!("fill({value})"),
                1 => format!("fill_left({value})"),
                2 => format!("fill_right ({value})"),
                _ => format!("fill_left({value}) fill_right({other})"),
            });
        }
        all.join(" ")
    }
}
