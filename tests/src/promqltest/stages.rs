//! Extracts the series and the queries of a script, without its expected results.

use std::path::Path;

use varve_model::Series;

use super::load;
use super::script::{self, Command, Eval, EvalTime};
use crate::differ::query::Query;

const MINUTE_MS: i64 = 60_000;

/// Consecutive `eval` commands, and the series that they read.
#[derive(Debug)]
pub struct Stage {
    /// The series of all `load` commands since the last `clear`. A label set can occur repeatedly.
    pub series: Vec<Series>,
    /// The queries, each with its line number.
    pub queries: Vec<(usize, Query)>,
}

/// Returns the stages of the script at `path`.
pub fn stages(path: &Path) -> Vec<Stage> {
    let text = std::fs::read_to_string(path).expect("read the script");
    let commands = script::parse(&text).unwrap_or_else(|e| panic!("{}: {e}", path.display()));
    let (mut stages, mut series, mut queries) = (Vec::new(), Vec::new(), Vec::new());
    for command in commands.iter().chain([&Command::Clear]) {
        if !matches!(command, Command::Eval(_)) && !queries.is_empty() {
            stages.push(Stage { series: series.clone(), queries: std::mem::take(&mut queries) });
        }
        match command {
            Command::Clear => series.clear(),
            Command::Load(command) => series.extend(load::series(command)),
            Command::Eval(eval) => queries.extend(queries_of(eval).map(|query| (eval.line, query))),
        }
    }
    stages
}

/// Returns the query of `eval`. An instant query is followed by a range query around its time.
fn queries_of(eval: &Eval) -> impl Iterator<Item = Query> {
    let times = match eval.time {
        EvalTime::Range { start, end, step } => vec![(start, end, step)],
        EvalTime::Instant(time) => {
            vec![(time, time, 0), (time - MINUTE_MS, time + MINUTE_MS, MINUTE_MS)]
        }
    };
    let query =
        |(start, end, step)| Query { text: eval.expr.clone(), start, end, step, lookback: None };
    times.into_iter().map(query)
}
