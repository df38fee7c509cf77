//! The table of PromQL functions, with their names, signatures and experimental status.
//!
//! The parser checks calls against this table, and the planner dispatches on the function name. It
//! mirrors the 91 functions in promql/parser/functions.go of Prometheus 3.17.

use crate::ast::ValueType;
use crate::ast::ValueType::{Matrix as M, Scalar as S, String as T, Vector as V};

/// The signature of a PromQL function.
#[derive(Debug)]
pub struct Function {
    /// The function name.
    pub name: &'static str,
    /// The argument types. A variadic function repeats the last type.
    pub args: &'static [ValueType],
    /// How often the last argument may occur, encoded as in Prometheus.
    ///
    /// 0 means exactly once, a positive `n` means zero to `n` times, and −1 means any number of
    /// times.
    pub variadic: i32,
    /// The return type.
    pub returns: ValueType,
    /// Whether the function requires the `promql-experimental-functions` feature.
    pub experimental: bool,
}

impl PartialEq for Function {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

/// Returns the function with the given name. Names are case-sensitive.
pub fn lookup(name: &str) -> Option<&'static Function> {
    FUNCTIONS.binary_search_by(|f| f.name.cmp(name)).ok().map(|i| &FUNCTIONS[i])
}

/// Returns all functions, sorted by name.
pub fn all() -> &'static [Function] {
    FUNCTIONS
}

/// Defines a stable function that takes exactly `args`.
const fn stable(name: &'static str, args: &'static [ValueType], returns: ValueType) -> Function {
    Function { name, args, variadic: 0, returns, experimental: false }
}

/// Defines an experimental function that takes exactly `args`.
const fn experimental(
    name: &'static str,
    args: &'static [ValueType],
    returns: ValueType,
) -> Function {
    Function { name, args, variadic: 0, returns, experimental: true }
}

/// Makes the last argument of `f` variadic.
const fn variadic(n: i32, f: Function) -> Function {
    Function { variadic: n, ..f }
}

static FUNCTIONS: &[Function] = &[
    stable("abs", &[V], V),
    stable("absent", &[V], V),
    stable("absent_over_time", &[M], V),
    stable("acos", &[V], V),
    stable("acosh", &[V], V),
    stable("asin", &[V], V),
    stable("asinh", &[V], V),
    stable("atan", &[V], V),
    stable("atanh", &[V], V),
    stable("avg_over_time", &[M], V),
    stable("ceil", &[V], V),
    stable("changes", &[M], V),
    stable("clamp", &[V, S, S], V),
    stable("clamp_max", &[V, S], V),
    stable("clamp_min", &[V, S], V),
    stable("cos", &[V], V),
    stable("cosh", &[V], V),
    stable("count_over_time", &[M], V),
    variadic(1, stable("day_of_month", &[V], V)),
    variadic(1, stable("day_of_week", &[V], V)),
    variadic(1, stable("day_of_year", &[V], V)),
    variadic(1, stable("days_in_month", &[V], V)),
    stable("deg", &[V], V),
    stable("delta", &[M], V),
    stable("deriv", &[M], V),
    experimental("double_exponential_smoothing", &[M, S, S], V),
    experimental("end", &[], S),
    stable("exp", &[V], V),
    stable("first_over_time", &[M], V),
    stable("floor", &[V], V),
    stable("histogram_avg", &[V], V),
    stable("histogram_count", &[V], V),
    stable("histogram_fraction", &[S, S, V], V),
    stable("histogram_quantile", &[S, V], V),
    variadic(9, experimental("histogram_quantiles", &[V, T, S, S], V)),
    stable("histogram_stddev", &[V], V),
    stable("histogram_stdvar", &[V], V),
    stable("histogram_sum", &[V], V),
    variadic(1, stable("hour", &[V], V)),
    stable("idelta", &[M], V),
    stable("increase", &[M], V),
    variadic(1, experimental("info", &[V, V], V)),
    variadic(1, experimental("integral", &[M, S], V)),
    stable("irate", &[M], V),
    variadic(-1, stable("label_join", &[V, T, T, T], V)),
    stable("label_replace", &[V, T, T, T, T], V),
    stable("last_over_time", &[M], V),
    stable("ln", &[V], V),
    stable("log10", &[V], V),
    stable("log2", &[V], V),
    experimental("mad_over_time", &[M], V),
    experimental("max_of", &[S, S], S),
    stable("max_over_time", &[M], V),
    experimental("min_of", &[S, S], S),
    stable("min_over_time", &[M], V),
    variadic(1, stable("minute", &[V], V)),
    variadic(1, stable("month", &[V], V)),
    stable("pi", &[], S),
    stable("predict_linear", &[M, S], V),
    stable("present_over_time", &[M], V),
    stable("quantile_over_time", &[S, M], V),
    stable("rad", &[V], V),
    experimental("range", &[], S),
    stable("rate", &[M], V),
    stable("resets", &[M], V),
    variadic(1, stable("round", &[V, S], V)),
    stable("scalar", &[V], S),
    stable("sgn", &[V], V),
    stable("sin", &[V], V),
    stable("sinh", &[V], V),
    stable("sort", &[V], V),
    variadic(-1, experimental("sort_by_label", &[V, T], V)),
    variadic(-1, experimental("sort_by_label_desc", &[V, T], V)),
    stable("sort_desc", &[V], V),
    stable("sqrt", &[V], V),
    experimental("start", &[], S),
    experimental("start_timestamp", &[V], V),
    stable("stddev_over_time", &[M], V),
    stable("stdvar_over_time", &[M], V),
    experimental("step", &[], S),
    stable("sum_over_time", &[M], V),
    stable("tan", &[V], V),
    stable("tanh", &[V], V),
    stable("time", &[], S),
    stable("timestamp", &[V], V),
    experimental("ts_of_first_over_time", &[M], V),
    experimental("ts_of_last_over_time", &[M], V),
    experimental("ts_of_max_over_time", &[M], V),
    experimental("ts_of_min_over_time", &[M], V),
    stable("vector", &[S], V),
    variadic(1, stable("year", &[V], V)),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn function_table_is_complete_and_sorted() {
        assert_eq!(all().len(), 91);
        assert_eq!(all().iter().filter(|f| f.experimental).count(), 18);
        assert!(all().windows(2).all(|w| w[0].name < w[1].name));
        assert!(all().iter().all(|f| lookup(f.name) == Some(f)));
        assert!(lookup("holt_winters").is_none());
    }
}
